package agent

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// What the node keeps of Runner.Unfinished and Runner.Completed.
const (
	unfinishedName = "unfinished"
	completedName  = "completed"
)

// exitRecords are what the next daemon is to know of work that has ended.
type exitRecords struct {
	changed chan struct{}       // capacity 1
	kept    map[string][]string // by the name in the cache
}

// loadExitRecords reads what the daemon before this one has kept under a name.
func (a *Agent) loadExitRecords(name string) []string {
	kept, err := cache.Load[[]string](a.opts.Cache, name)
	if err != nil && !errors.Is(err, cache.ErrNotFound) {
		a.opts.Logger.Warn("what is kept of work that has ended cannot be read any more", "name", name, "error", err)
	}
	a.exitRecords.kept[name] = kept.Value
	return kept.Value
}

// watchExitRecords writes them down whenever they change, until ctx ends: the power may go
// at any time.
func (a *Agent) watchExitRecords(ctx context.Context) error {
	for {
		select {
		case <-a.exitRecords.changed:
			a.saveExitRecords()
		case <-ctx.Done():
			return nil
		}
	}
}

func (a *Agent) saveExitRecords() {
	a.saveExitRecord(unfinishedName, a.work.Unfinished())
	a.saveExitRecord(completedName, a.work.Completed())
}

func (a *Agent) saveExitRecord(name string, ids []string) {
	if slices.Equal(ids, a.exitRecords.kept[name]) {
		return
	}
	var err error
	if len(ids) == 0 {
		err = a.opts.Cache.Remove(name)
	} else {
		_, err = cache.Save(a.opts.Cache, name, ids)
	}
	if err != nil { // it is tried again with the next change
		a.opts.Logger.Warn("what the next daemon is to know of work that has ended is not kept", "name", name, "error", err)
		return
	}
	a.exitRecords.kept[name] = ids
}

// pathsName is what the node keeps of the files of its board that apps have had.
const pathsName = "paths"

// openPaths makes what looks after those files; nil where nobody does.
func (a *Agent) openPaths() *hostpath.Paths {
	if a.opts.Volumes == "" {
		return nil
	}
	opts := hostpath.Options{
		Plan: a.plan.Instances, Volumes: a.opts.Volumes, Logger: a.opts.Logger,
		Keep: func(m hostpath.Memory) error {
			_, err := cache.Save(a.opts.Cache, pathsName, m)
			return err
		},
	}
	switch kept, err := cache.Load[hostpath.Memory](a.opts.Cache, pathsName); {
	case err == nil:
		opts.Memory = &kept.Value
	case !errors.Is(err, cache.ErrNotFound):
		a.opts.Logger.Warn("which files of the board apps have had cannot be read any more: what the plan has counts", "error", err)
	}
	return hostpath.New(opts)
}

// Volumes are those of the plan's instances that bind them to this node, as APP/VOLUME.
func (a *Agent) Volumes() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []string
	for _, i := range a.plan.Instances {
		for _, m := range i.Spec.Mounts {
			name := i.App + "/" + m.Source
			if m.Type == workload.MountVolume && m.Source != "" && !i.Volumes[m.Source].Floating && !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
	}
	slices.Sort(out)
	return out
}
