package daemon

import (
	"os"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// fileError is an error about a file in the data directory, with a recovery hint.
type fileError struct {
	error
	hint string
}

// Unwrap returns the underlying error.
func (e fileError) Unwrap() error { return e.error }

// Hint returns the recovery hint.
func (e fileError) Hint() string { return e.hint }

// withHint adds the recovery hint for the named file to err. It adds none if other users can access the file, because
// that error already contains advice.
func (d *daemon) withHint(name string, err error) error {
	if info, stat := os.Stat(d.dir.Join(name)); stat == nil && !info.IsDir() && info.Mode().Perm()&0o077 != 0 {
		return err
	}
	rejoin := "run `piccolo node rm " + d.m.Name + "` on the master and `piccolo reset` here, then join again"
	source := "a copy of this node's data directory"
	switch {
	case d.m.Role != topology.RoleMaster:
	case len(masterconn.Known(d.dir, d.m)) > 0: // other masters have the same keys
		rejoin = "run `piccolo node rm " + d.m.Name + "` on another master and `piccolo reset` here, then join again"
		source = "any other master (mode 0600)"
	default:
		rejoin = "run `piccolo reset`, which deletes this cluster"
	}
	hints := map[string]string{
		pki.NodeKeyFile: "restore the file from a copy of this node's data directory; otherwise " + rejoin,
		pki.NodeCrtFile: "remove the file: " +
			"a node with a valid " + pki.NodeKeyFile + " gets a new certificate automatically",
		pki.CACrtFile:      "copy the file from any other node of the cluster (mode 0600); otherwise " + rejoin,
		datadir.GossipFile: "copy the file from any other node of the cluster (mode 0600); otherwise " + rejoin,
		pki.CAKeyFile: "restore the file from " + source +
			", since nodes cannot join or renew certificates without it; otherwise " + rejoin,
		datadir.StoreKeyFile: "restore the file from " + source +
			", since the store cannot be read without it; otherwise " + rejoin,
		datadir.SeedFile: "the cluster was only just created: run `piccolo reset`, then `piccolo init` again",
	}
	return fileError{err, hints[name]}
}
