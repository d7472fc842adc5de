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

// Clock is the clock that the node of a data directory goes by.
func (o Options) Clock(dir *datadir.Dir) (*pki.Clock, error) {
	return pki.NewClock(pki.ClockOptions{Build: o.BuildTime, Path: dir.Join(datadir.ClockFile), Wall: o.Wall, Synced: func() bool {
		synced, err := readiness.ClockSynced()
		return err == nil && synced && o.Wall == nil
	}})
}

// StoreOptions are those of a master's member of the store.
func StoreOptions(dir *datadir.Dir, m datadir.Membership, sealer *store.Sealer, logger *slog.Logger) store.Options {
	return store.Options{
		Name: m.ID, Label: m.Name, Dir: dir.Join(datadir.EtcdDir), Sealer: sealer, Logger: logger,
		PeerListen: netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(m.EtcdPeerPort)).String(), PeerAdvertise: workload.HostPort(m.Address, m.EtcdPeerPort),
		PeerTLS: store.PeerTLS{CertFile: dir.Join(pki.NodeCrtFile), KeyFile: dir.Join(pki.NodeKeyFile), CAFile: dir.Join(pki.CACrtFile), PeerName: pki.MasterDNSName, Zone: pki.Zone},
		Join:    m.Peers,
	}
}

// EpochMargin is how many epochs may have begun after a backup was made
// without the one that is restored from it being taken for an older one.
const EpochMargin = 100

// RevisionAbove is above every revision that the epochs up to last can have: each one
// begins store.RevisionBump above the copy that it is made from.
func RevisionAbove(last uint64) int64 { return int64(last) * store.RevisionBump }

// MasterAddress adds the default port to a host that has none.
func MasterAddress(s string) (string, error) {
	host, port, err := net.SplitHostPort(s)
	if err != nil {
		host, port = strings.Trim(s, "[]"), strconv.Itoa(DefaultAPIPort)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 || host == "" || strings.ContainsAny(host, "/ ") {
		return "", fmt.Errorf("master %q is not an address: write HOST or HOST:PORT, such as 192.168.1.10:%d", s, DefaultAPIPort)
	}
	return net.JoinHostPort(host, port), nil
}
