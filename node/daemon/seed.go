package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/master"
)

// seed reads the initial cluster data written by `piccolo init`. It returns nil once the data has been stored.
func (d *daemon) seed() (*master.Seed, error) {
	b, err := os.ReadFile(d.dir.Join(datadir.SeedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read initial cluster data: %w", err)
	}
	var s master.Seed
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("parse initial cluster data %s: %w", d.dir.Join(datadir.SeedFile), err)
	}
	return &s, nil
}

func (d *daemon) deleteSeed() error {
	if err := os.Remove(d.dir.Join(datadir.SeedFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove initial cluster data: %w", err)
	}
	return nil
}
