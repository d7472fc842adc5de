package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/runtest"
)

func TestClearIsSynced(t *testing.T) {
	d := open(t, filepath.Join(t.TempDir(), "data"))
	ok(t, os.Mkdir(d.Join(datadir.EtcdDir), 0o700))
	runtest.WantSync(t, "Clear", func() error { return d.Clear() })
}
