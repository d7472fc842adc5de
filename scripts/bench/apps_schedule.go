package main

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// schedule times the leader's placement, a pure function, for clusters that no
// lab holds.
func (a *apps) schedule(ctx context.Context) error {
	for _, size := range []struct{ nodes, instances int }{{10, 100}, {200, 5000}} {
		if err := a.scheduling(ctx, size.nodes, size.instances); err != nil {
			return fmt.Errorf("%d nodes, %d instances: %w", size.nodes, size.instances, err)
		}
	}
	return nil
}

func (a *apps) scheduling(ctx context.Context, nodes, instances int) error {
	fresh := situation(nodes, instances)
	rest, err := settle(fresh)
	if err != nil {
		return err
	}
	loss := rest
	loss.Boards = append([]placement.Board{}, rest.Boards...)
	loss.Boards[0].Lost, loss.Boards[0].LostFor = true, time.Minute
	for _, in := range []struct {
		what      string
		situation placement.Situation
		moves     bool
	}{{"all are new", fresh, true}, {"nothing has changed", rest, false}, {"a board is lost", loss, true}} {
		f := newFigure(a.c, fmt.Sprintf("scheduling of %d instances, %s", instances, in.what), "s", none)
		f.Nodes = nodes
		for range a.s.opts.runs {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			from := time.Now()
			out := in.situation.Schedule()
			f.sample(time.Since(from))
			if (len(out.Moves) > 0) != in.moves || len(out.Pending) > 0 {
				return fmt.Errorf("%s: %d moves, %d fit nowhere", in.what, len(out.Moves), len(out.Pending))
			}
		}
		f.add(a.s)
	}
	return nil
}

// situation is a cluster that has just been given apps of ten instances each, in
// two services: one publishes a port, the other is spread over zones.
func situation(nodes, instances int) placement.Situation {
	out := placement.Situation{Now: time.Unix(1_700_000_000, 0)}
	for i := range nodes {
		out.Boards = append(out.Boards, placement.Board{Reported: true, Node: topology.Node{
			ID: fmt.Sprintf("n-%d", i), Name: fmt.Sprintf("board%d", i), Role: topology.RoleSub, Status: topology.StatusReady,
			Resources: topology.Resources{CPU: 4, Memory: 8192}, Platform: topology.Platform{OS: "linux", Arch: "arm64"},
			Labels: map[string]string{"zone": fmt.Sprint(i % 7)},
		}})
	}
	update := workload.Update{Parallelism: 1, Monitor: topology.Duration(5 * time.Second), FailureAction: workload.FailureRollback}
	for i := range instances / 10 {
		app := workload.App{Name: fmt.Sprintf("app%d", i), Revision: 1}
		for _, s := range []workload.Service{{Name: "back", Replicas: 4}, {Name: "front", Replicas: 6}} {
			s.Mode, s.Update, s.Rollback, s.MoveAfter = workload.ModeReplicated, update, update, topology.Duration(2*time.Second)
			s.Spec = workload.ContainerSpec{
				Image: "localhost/web:1", Restart: workload.Restart{Policy: workload.RestartAlways}, Reservations: workload.Amount{Memory: 64 << 20},
			}
			if s.Name == "front" {
				s.Spec.Ports = []workload.PublishedPort{{HostPort: 1000 + i, ContainerPort: 8080, Protocol: "tcp"}}
			} else {
				s.Placement.Spread = []string{"zone"}
			}
			app.Services = append(app.Services, s)
		}
		out.Targets = append(out.Targets, placement.Target{Record: workload.AppRecord{Name: app.Name, Revision: 1}, Wanted: app})
	}
	return out
}

// settle lets agents start what is scheduled until nothing is left to do.
func settle(s placement.Situation) (placement.Situation, error) {
	for range 10 {
		out := s.Schedule()
		done := len(out.Moves) == 0
		next := placement.Situation{Now: s.Now, Elapsed: s.Elapsed + time.Minute, Progress: out.Progress}
		for _, t := range s.Targets {
			t.Rollout = out.Rollouts[t.Record.Name]
			if t.Rollout.Good == t.Wanted.Revision {
				t.Good = &t.Wanted
			}
			done = done && t.Rollout.State == workload.RolloutDone
			next.Targets = append(next.Targets, t)
		}
		for _, b := range s.Boards {
			b.Assigned, b.Statuses = out.Plans[b.Node.ID], map[string]workload.InstanceStatus{}
			for _, i := range b.Assigned {
				b.Statuses[i.ID] = workload.InstanceStatus{
					ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, Revision: i.Revision, State: workload.StateRunning, Since: s.Now,
				}
			}
			next.Boards = append(next.Boards, b)
		}
		s = next
		if done {
			return s, nil
		}
	}
	return s, fmt.Errorf("the schedule does not come to rest")
}
