package anonymous

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/store/cache"
)

// KeepList saves a node's list of anonymous volumes from a reset. The volumes stay on the board, and only the list says
// whose they are.
func KeepList(dataDir string) error {
	list, err := loadList(filepath.Join(dataDir, datadir.CacheDir))
	if err != nil || len(list) == 0 { // a reset must also work on a damaged card
		return nil
	}
	former, err := cache.New(cache.Options{Dir: filepath.Join(dataDir, datadir.FormerDir)})
	if err == nil {
		_, err = cache.Save(former, runner.AnonymousEntry, list)
	}
	if err != nil {
		return fmt.Errorf("keep the list of anonymous volumes: %w", err)
	}
	return nil
}

// loadList reads the list in a cache's directory, and does not create that.
func loadList(dir string) (runner.Anonymous, error) {
	if _, err := os.Stat(dir); err != nil {
		return nil, err
	}
	c, err := cache.New(cache.Options{Dir: dir})
	if err != nil {
		return nil, err
	}
	list, err := cache.Load[runner.Anonymous](c, runner.AnonymousEntry)
	return list.Value, err
}

// addFormer lists the volumes from before a reset as old copies. Their services may have other files by now.
func (k *keeper) addFormer() {
	dir := filepath.Join(k.DataDir, datadir.FormerDir)
	former, err := loadList(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = k.Runner.ChangeAnonymous(func(list runner.Anonymous) runner.Anonymous {
			for _, v := range former {
				v.Next = false
				if list.Index(v.Name) < 0 {
					list = append(list, v).Leave(time.Now(), v.Name)
				}
			}
			return list
		})
	}
	if err == nil {
		err = os.RemoveAll(dir)
	}
	if err != nil {
		k.Logger.Warn("cannot list the anonymous volumes from before the reset", "error", err)
	}
}
