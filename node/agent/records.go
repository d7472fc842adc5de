package agent

import (
	"context"
	"errors"
	"slices"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
)

// Cache entries for Runner.Unfinished and Runner.Completed.
const (
	unfinishedName = "unfinished"
	completedName  = "completed"
)

// exitRecords holds the state of exited containers that must survive a daemon restart.
type exitRecords struct {
	changed chan struct{}       // capacity 1
	kept    map[string][]string // by cache entry name
}

// loadExitRecords reads the cache entry saved by the previous daemon.
func (a *Agent) loadExitRecords(name string) []string {
	kept, err := cache.Load[[]string](a.opts.Cache, name)
	if err != nil && !errors.Is(err, cache.ErrNotFound) {
		a.opts.Logger.Warn("cannot read container exit records", "name", name, "error", err)
	}
	a.exitRecords.kept[name] = kept.Value
	return kept.Value
}

// watchExitRecords saves the records on every change until ctx is done, because power can fail at any time.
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
	if err != nil { // retried on the next change
		a.opts.Logger.Warn("cannot save container exit records", "name", name, "error", err)
		return
	}
	a.exitRecords.kept[name] = ids
}

func (a *Agent) loadAnonymous() runner.Anonymous {
	kept, err := cache.Load[runner.Anonymous](a.opts.Cache, runner.AnonymousEntry)
	if err != nil && !errors.Is(err, cache.ErrNotFound) {
		a.opts.Logger.Warn("cannot read the names of anonymous volumes; rebuilding the list from the containers",
			"error", err)
	}
	return a.withFormerAnonymous(kept.Value)
}

func (a *Agent) saveAnonymous(volumes runner.Anonymous) error {
	if _, err := cache.Save(a.opts.Cache, runner.AnonymousEntry, volumes); err != nil {
		return err
	}
	return a.opts.Cache.Remove(formerAnonymousName)
}

// pathsName is the cache entry that holds the hostpath.Memory.
const pathsName = "paths"

// openPaths returns the host path checker, or nil if checking is disabled.
func (a *Agent) openPaths() *hostpath.Paths {
	if a.opts.Volumes == "" {
		return nil
	}
	opts := hostpath.Options{
		Plan: a.plan.Instances, Volumes: a.opts.Volumes, Host: a.host, Logger: a.opts.Logger,
		Keep: func(m hostpath.Memory) error {
			_, err := cache.Save(a.opts.Cache, pathsName, m)
			return err
		},
	}
	switch kept, err := cache.Load[hostpath.Memory](a.opts.Cache, pathsName); {
	case err == nil:
		opts.Memory = &kept.Value
	case !errors.Is(err, cache.ErrNotFound):
		a.opts.Logger.Warn("cannot read the host paths used by apps; rebuilding the list from the plan", "error", err)
	}
	return hostpath.New(opts)
}

// Volumes returns the volumes that pin the plan's instances to this node, as APP/VOLUME.
func (a *Agent) Volumes() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var out []string
	for _, i := range a.plan.Instances {
		for _, m := range i.Spec.Mounts {
			name := i.App + "/" + m.Source
			namedVolume := m.Type == workload.MountVolume && m.Source != ""
			storedByPodman := !i.Volumes[m.Source].Floating && i.Homes[m.Source].Dir == ""
			if namedVolume && storedByPodman && !slices.Contains(out, name) {
				out = append(out, name)
			}
		}
	}
	slices.Sort(out)
	return out
}
