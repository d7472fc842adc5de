package config

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store"
)

// Clock returns the clock of the node that uses dir.
func (o Options) Clock(dir *datadir.Dir) (*pki.Clock, error) {
	return pki.NewClock(pki.ClockOptions{Build: o.BuildTime, Path: dir.Join(datadir.ClockFile), Wall: o.Wall, Synced: func() bool {
		synced, err := readiness.ClockSynced()
		return err == nil && synced && o.Wall == nil
	}})
}

// StoreOptions returns the options for a master's store member.
func StoreOptions(dir *datadir.Dir, m datadir.Membership, sealer *store.Sealer, logger *slog.Logger) store.Options {
	return store.Options{
		Name: m.ID, Label: m.Name, Dir: dir.Join(datadir.EtcdDir), Sealer: sealer, Logger: logger,
		PeerListen: netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(m.EtcdPeerPort)).String(), PeerAdvertise: workload.HostPort(m.Address, m.EtcdPeerPort),
		PeerTLS: store.PeerTLS{CertFile: dir.Join(pki.NodeCrtFile), KeyFile: dir.Join(pki.NodeKeyFile), CAFile: dir.Join(pki.CACrtFile), PeerName: pki.MasterDNSName, Zone: pki.Zone},
		Join:    m.Peers,
	}
}

// EpochMargin is the number of epochs that may begin after a backup without making a cluster restored from that backup
// appear older.
const EpochMargin = 100

// RevisionAbove returns a revision higher than any in the epochs up to last. Each epoch starts store.RevisionBump above
// the copy it was created from.
func RevisionAbove(last uint64) int64 { return int64(last) * store.RevisionBump }

// MasterAddress validates a HOST or HOST:PORT address and adds the default port if it is missing.
func MasterAddress(s string) (string, error) {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		host, port = strings.Trim(s, "[]"), strconv.Itoa(DefaultAPIPort)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || host == "" || strings.ContainsAny(host, "/ ") {
		return "", fmt.Errorf("invalid master address %q: use HOST or HOST:PORT, such as 192.168.1.10:%d", s, DefaultAPIPort)
	}
	return net.JoinHostPort(host, port), nil
}
