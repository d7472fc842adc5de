package api

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// requested returns the app that r asks for, if it is deployable. If r selects services, the others are taken from the
// running revision, and r.IfRevision is set so that a concurrent change to them is not undone.
func (s *Service) requested(ctx context.Context, p auth.Principal, r *DeployRequest) (workload.App, error) {
	for _, name := range slices.Concat(r.Services, r.Recreate) {
		if r.App.Service(name) == nil {
			return r.App, noService(r.Name, name)
		}
	}
	if len(r.Services) == 0 {
		return s.deployable(ctx, p, r.App)
	}
	record, _, _ := s.AppRecords.App(r.Name) // a new app has no revision and no services
	running, err := s.AppStatus.Running(r.Name)
	if err != nil && record.Revision != 0 {
		return r.App, classified(err)
	}
	r.IfRevision = cmp.Or(r.IfRevision, record.Revision)
	app, err := s.deployable(ctx, p, mergeServices(s.AppStatus.AsWritten(running), r.App.Clone(), r.Services))
	for _, old := range running.Services {
		kept := app.Service(old.Name)
		if !slices.Contains(r.Services, old.Name) { // its tag may have moved since
			kept.Spec.Image = old.Spec.Image
			kept.Placement.Constraints = old.Placement.Constraints
		}
	}
	return app, err
}

// mergeServices returns next with only the named services, and with the other services of old.
func mergeServices(old, next workload.App, names []string) workload.App {
	out := next
	out.Services = nil
	out.StaysLocal = next.StaysLocal || old.StaysLocal
	out.Volumes = map[string]workload.Volume{}
	out.Networks = map[string]workload.Network{}
	out.Protections = map[string]workload.Protection{}
	take := func(from workload.App, named bool) {
		for _, s := range from.Services {
			if slices.Contains(names, s.Name) != named {
				continue
			}
			out.Services = append(out.Services, s)
			for _, m := range s.Spec.Mounts {
				if v, ok := from.Volumes[m.Source]; ok {
					out.Volumes[m.Source] = v
				}
				if protection, ok := from.Protections[m.Source]; ok {
					out.Protections[m.Source] = protection
				} else {
					delete(out.Protections, m.Source)
				}
			}
			for _, use := range s.Spec.Networks {
				if n, ok := from.Networks[use.Name]; ok {
					out.Networks[use.Name] = n
				}
			}
		}
	}
	take(old, false)
	take(next, true)
	lean.SortFunc(out.Services, func(a, b workload.Service) int { return strings.Compare(a.Name, b.Name) })
	absent := func(name string) bool { return out.Service(name) == nil }
	for i := range out.Services {
		s := &out.Services[i]
		if !slices.Contains(names, s.Name) { // a shared path has one version
			for _, name := range names {
				s.Spec = s.Spec.WithDeliveriesOf(next.Name, next.Service(name).Spec)
			}
		}
		s.DependsOn = slices.DeleteFunc(s.DependsOn, func(d workload.Dependency) bool { return absent(d.Service) })
		s.Placement.Beside = slices.DeleteFunc(s.Placement.Beside, absent)
	}
	return out
}
