package featuretest

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// agent is one session of a node.
type agent struct {
	*Node
	node    *feature.Node
	answers chan workload.Answer
	work    sync.WaitGroup
}

// Connection identifies the connection of every running node's session.
const Connection = "test"

func (a *agent) run(ctx context.Context) error {
	defer a.work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.work.Go(func() { a.synchronize(ctx) })
	err := a.c.Master.Attach(ctx, Connection, a.Hello(), func(n workload.Notice) error {
		switch {
		case n.Ping != 0:
			a.answers <- workload.Answer{Pong: n.Ping}
		case n.StatsQuery != 0:
			a.answers <- workload.Answer{Stats: a.stats(n.StatsQuery)}
		case n.Open != nil:
			a.work.Go(func() { a.serve(ctx, *n.Open) })
		default:
			wake.Up(a.changed)
		}
		return nil
	}, func() (workload.Answer, error) {
		select {
		case answer := <-a.answers:
			return answer, nil
		case <-ctx.Done():
			return workload.Answer{}, io.EOF
		}
	})
	if ctx.Err() != nil || errors.Is(err, topology.ErrRemoved) {
		return nil
	}
	return err
}

// synchronize fetches the plan and sends a report after each change. Calls fail until the session is open, and its
// first notice triggers another attempt.
func (a *agent) synchronize(ctx context.Context) {
	heartbeat := time.Duration(topology.DefaultConfig().HeartbeatInterval)
	for plan := (workload.Plan{}); loop.Wait(ctx, a.changed, heartbeat); {
		if p, err := a.c.Master.Plan(ctx, a.ID, plan.Revision, ""); err == nil && p != nil {
			plan = a.node.Edit(*p)
			a.node.Apply(plan)
		}
		r := workload.Report{
			Node:     a.ID,
			Complete: true,
			Format:   a.Format,
			Platform: topology.Platform{Arch: arch},
			Features: a.node.Reports(),
		}
		if fill := a.fill.Load(); fill != nil {
			(*fill)(plan, &r)
		}
		_, _ = a.c.Master.Heartbeat(ctx, Connection, workload.Heartbeat{Node: a.ID, AppliedRevision: plan.Revision})
		_ = a.c.Master.Report(ctx, Connection, r)
	}
}

func (a *agent) stats(query uint64) *workload.StatsAnswer {
	answer := &workload.StatsAnswer{Query: query, Stats: map[string]workload.ContainerStats{}}
	for _, c := range a.c.Master.Containers(a.ID) {
		answer.Stats[c.ID] = workload.ContainerStats{CPUPercent: 1}
	}
	return answer
}

func (a *agent) serve(ctx context.Context, o streamproto.Open) {
	mine, theirs := stream.Pipe()
	c := stream.NewConn(mine)
	defer c.Close()
	if a.c.Master.AcceptStream(ctx, Connection, a.ID, o.ID, theirs) != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	a.work.Go(func() {
		select {
		case <-c.Done():
		case <-ctx.Done():
			_ = c.Close()
		}
		cancel()
	})
	var end streamproto.StreamEnd
	switch {
	case o.Request.Feature != nil:
		end = a.node.Serve(ctx, c, *o.Request.Feature)
	case a.Streams != nil:
		end = a.Streams(c, o.Request)
	}
	if c.End(end) == nil {
		<-ctx.Done()
	}
}
