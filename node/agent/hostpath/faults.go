package hostpath

import (
	"maps"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// Guard returns the node's Guard, for all code that touches a user's path.
func (p *Paths) Guard() *Guard {
	if p == nil {
		return nil
	}
	return p.guard
}

// Silent probes the shares that the instances use. It returns the file systems that do not respond, including those
// that other callers of the Guard have found.
func (p *Paths) Silent(instances []workload.Instance) ([]*SilentError, error) {
	if p == nil || len(instances) == 0 && !p.guard.anySilent() {
		return nil, nil
	}
	table, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		return nil, err
	}
	for _, i := range instances {
		for _, s := range sourcesOf(i) {
			if path, err := p.resolve(s, table); err == nil {
				_ = p.reachSharesBelow(path, table) // the Guard records the result
			}
		}
	}
	var silent []*SilentError
	for _, point := range slices.Sorted(maps.Keys(table)) {
		if p.guard.isSilent(table[point]) {
			silent = append(silent, &SilentError{Point: point, Source: table[point].Source})
		}
	}
	return silent, nil
}

// reachSharesBelow returns a *SilentError if a share at or below path, such as that of an NFS volume, does not respond.
func (p *Paths) reachSharesBelow(path string, table mountTable) error {
	for point, m := range table {
		if !within(point, path) || !slices.Contains(remote, m.FSType) {
			continue
		}
		if err := p.guard.Reach(point); err != nil {
			return err
		}
	}
	return nil
}

// Awaited returns the configured mount points that the instances need and that are not mounted.
func (p *Paths) Awaited(instances []workload.Instance) ([]string, error) {
	if p == nil || len(instances) == 0 {
		return nil, nil
	}
	table, err := readMounts(p.opts.Mountinfo)
	if err != nil {
		return nil, err
	}
	planned := plannedMounts(p.opts.Etc)
	var points []string
	for _, i := range instances {
		for _, s := range sourcesOf(i) {
			path, err := p.resolve(s, table)
			if err != nil {
				continue
			}
			if point, _ := p.lacking(path, table, planned); point != "" {
				points = union(points, []string{point})
			}
		}
	}
	return points, nil
}
