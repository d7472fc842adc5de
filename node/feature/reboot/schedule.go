package reboot

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// failure returns the step whose failure suspends the schedule, or nil. The same update could break the next node too.
func (r Reboot) failure(nodes []topology.Node) *RebootStep {
	i := slices.IndexFunc(r.Steps, func(s RebootStep) bool { return s.State == stateFailed })
	isFailedNode := func(n topology.Node) bool { return n.ID == r.Steps[i].Node }
	if i < 0 || r.Canceled || !slices.ContainsFunc(nodes, isFailedNode) {
		return nil
	}
	return &r.Steps[i]
}

// windowOpen reports whether a scheduled time has passed within the rule's allowance, and no reboot has started since
// then. It also returns when to ask again. now is zero while the date is unknown.
func windowOpen(r *rule.Rule, last Reboot, now time.Time) (bool, time.Duration) {
	served := now.Add(-time.Duration(r.Late))
	// A later date came from a wrong clock.
	if last.StartedAt.After(served) && last.StartedAt.Before(now.Add(24*time.Hour)) {
		served = last.StartedAt
	}
	_, open, again := r.Step(rule.State{Served: served}, rule.Facts{}, rule.Clocks{Date: now})
	return open, again
}

// schedule starts a reboot of the nodes that need one, at most once in each window. It writes nothing otherwise.
func (s *server) schedule(ctx context.Context, w records.Writer) time.Duration {
	setting := s.Topology().Config.Reboot
	if setting.At == "" {
		return 0
	}
	last, _ := s.reboots.Get(name)
	nodes := s.Cluster.Nodes()
	q := RebootRequest{}
	for _, n := range s.required() {
		q.Nodes = append(q.Nodes, n.Name)
	}
	if len(q.Nodes) == 0 || last.Value.current() != nil || last.Value.failure(nodes) != nil {
		return 0
	}
	r, err := rule.ForReboots(setting)
	if err != nil { // another master accepted a time zone that this one lacks
		s.report(err)
		return time.Hour
	}
	now, known := s.Date()
	if !known {
		now = time.Time{}
	}
	open, again := windowOpen(r, last.Value, now)
	lost := slices.IndexFunc(nodes, func(n topology.Node) bool {
		return n.Lost() && n.Status != topology.StatusPending
	})
	switch {
	case !open:
	case lost >= 0:
		err = fmt.Errorf("node %s is lost", nodes[lost].Name)
	default:
		_, err = s.begin(s.Audited(ctx, auth.AuditEntry{
			Principal: "the reboot schedule",
			User:      "schedule",
			Action:    auth.NodesWrite.String(),
			Operation: "reboot",
			Resource:  strings.Join(q.Nodes, " "),
		}), w, last, q)
	}
	if ctx.Err() == nil {
		s.report(err)
	}
	return again
}

// report adds an event if the reason why a scheduled reboot cannot start has changed.
func (s *server) report(err error) {
	before := s.obstacle
	s.obstacle = ""
	if err != nil {
		s.obstacle = err.Error()
	}
	if err != nil && s.obstacle != before {
		s.Event(workload.Event{Kind: "Reboot", Message: "the scheduled reboot is postponed: " + s.obstacle})
	}
}
