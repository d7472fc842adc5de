package daemon

import (
	"errors"
	"os"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// fileError is what is wrong with a file of the data directory, and what to try.
type fileError struct {
	error
	hint string
}

// Unwrap returns what is wrong.
func (e fileError) Unwrap() error { return e.error }

// Hint says what to try.
func (e fileError) Hint() string { return e.hint }

// withHint adds to an error with a file what to try. A file that others can read
// has its own advice in the error.
func (d *daemon) withHint(name string, err error) error {
	if err == nil {
		return nil
	}
	if info, stat := os.Stat(d.dir.Join(name)); stat == nil && !info.IsDir() && info.Mode().Perm()&0o077 != 0 {
		return err
	}
	rejoin := "on the master `piccolo node rm " + d.m.Name + "`, here `piccolo reset`, then join again"
	source := "a copy of this node's data directory"
	switch {
	case d.m.Role != topology.RoleMaster:
	case len(masterconn.Known(d.dir, d.m)) > 0: // they hold the same
		rejoin = "on another master `piccolo node rm " + d.m.Name + "`, here `piccolo reset`, then join again"
		source = "any other master (mode 0600)"
	default:
		rejoin = "without a copy `piccolo reset` ends this cluster"
	}
	hints := map[string]string{
		pki.NodeKeyFile:      "bring the file back from a copy of this node's data directory; or " + rejoin,
		pki.NodeCrtFile:      "remove the file: a node with a good " + pki.NodeKeyFile + " gets a new certificate by itself",
		pki.CACrtFile:        "copy the file from any other node of the cluster (mode 0600); or " + rejoin,
		datadir.GossipFile:   "copy the file from any other node of the cluster (mode 0600); or " + rejoin,
		pki.CAKeyFile:        "bring the file back from " + source + ": without it no node can join or renew its certificate; " + rejoin,
		datadir.StoreKeyFile: "bring the file back from " + source + ": without it nothing in the store can be read; " + rejoin,
		datadir.SeedFile:     "the cluster had just been made: `piccolo reset`, then `piccolo init` again",
	}
	return fileError{err, hints[name]}
}

// withPKIHint is withHint for an error of package pki, which names its file.
func (d *daemon) withPKIHint(err error) error {
	var file *pki.FileError
	if errors.As(err, &file) {
		return d.withHint(file.Name, err)
	}
	return err
}
