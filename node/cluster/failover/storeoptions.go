package failover

import (
	"log/slog"
	"net/netip"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// StoreOptions returns the options for a master's store member.
func StoreOptions(dir *datadir.Dir, m datadir.Membership, sealer *store.Sealer, logger *slog.Logger) store.Options {
	return store.Options{
		Name:          m.ID,
		Label:         m.Name,
		Dir:           dir.Join(datadir.EtcdDir),
		Sealer:        sealer,
		Logger:        logger,
		PeerListen:    netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(m.EtcdPeerPort)).String(),
		PeerAdvertise: workload.HostPort(m.Address, m.EtcdPeerPort),
		PeerTLS: store.PeerTLS{
			CertFile: dir.Join(pki.NodeCrtFile),
			KeyFile:  dir.Join(pki.NodeKeyFile),
			CAFile:   dir.Join(pki.CACrtFile),
			PeerName: pki.MasterDNSName,
			Zone:     pki.Zone,
		},
		Join: m.Peers,
	}
}

// EpochMargin is the number of epochs that may begin after a backup without making a cluster restored from that backup
// appear older.
const EpochMargin = 100

// RevisionAbove returns a revision higher than any in the epochs up to last. Each epoch starts store.RevisionBump above
// the copy it was created from.
func RevisionAbove(last uint64) int64 { return int64(last) * store.RevisionBump }
