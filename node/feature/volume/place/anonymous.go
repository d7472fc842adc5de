package place

import (
	"context"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// AnonymousOf returns the Data that stands for all anonymous volumes of a service, in holds and locations.
func AnonymousOf(app, service string) workload.Data {
	return workload.Data{Key: workload.AnonymousKey(app, service), App: app, Name: service, Services: []string{service}}
}

// splitAnonymous is the inverse of workload.AnonymousKey. Other keys have no slash, or a colon or nothing
// before it.
func splitAnonymous(key string) (app, service string, ok bool) {
	app, service, ok = strings.Cut(key, "/")
	return app, service, ok && app != "" && !strings.Contains(app, ":")
}

// forgetArrived deletes the Location of a service's anonymous volumes once the service has arrived there. From then on
// the node's report keeps the service with them, and only as long as they are data.
func (s *Service) forgetArrived(ctx context.Context, w records.Writer) (again time.Duration) {
	for _, row := range s.locations.All() {
		if !s.hasArrived(row.Value) {
			continue
		}
		if s.h.Fresh(ctx) != nil { // the hold of a move in progress is older than its Location
			return time.Second
		}
		held := func(hold holdRecord) bool { return slices.Contains(hold.Keys, row.Value.Key) }
		if slices.ContainsFunc(s.holds.Values(), held) {
			continue
		}
		if w.Commit(ctx, s.locations.Delete(row.Key, row.Revision)) != nil {
			return time.Second
		}
	}
	return 0
}

// hasArrived reports whether l is the Location of anonymous volumes, and no instance has yet to follow it.
func (s *Service) hasArrived(l Location) bool {
	app, service, anonymous := splitAnonymous(l.Key)
	if !anonymous {
		return false
	}
	if !s.isMember(l.Node) {
		return true
	}
	awaited := slices.ContainsFunc(s.h.MissingData(), func(left workload.LeftData) bool {
		return slices.ContainsFunc(left.Slots, func(slot string) bool { return workload.IsSlotOf(slot, app, service) })
	})
	if awaited { // without the Location, it would wait for the removed node again
		return false
	}
	planned := false
	for _, n := range s.h.Cluster.Nodes() {
		for _, i := range s.h.PlanOf(n.ID).Instances {
			if i.App != app || i.Service != service {
				continue
			}
			reported := func(status workload.InstanceStatus) bool { return status.ID == i.ID }
			if n.ID != l.Node || !slices.ContainsFunc(s.h.ReportOf(n.ID).Instances, reported) {
				return false
			}
			planned = true
		}
	}
	return planned || !l.Early
}
