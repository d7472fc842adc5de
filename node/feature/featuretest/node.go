package featuretest

import (
	"context"
	"io"
	"log/slog"
	"sync"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// NodeID is the ID of the cluster's node.
const NodeID = selfID

// agent connects the node side of features to the master. It runs no containers.
type agent struct {
	*Cluster
	node    *feature.Node
	changed chan struct{}
	answers chan workload.Answer
	work    sync.WaitGroup
}

const connection = "test"

// RunNode runs the node side of a feature on main, and returns once that node is Ready. Plans, reports and streams pass
// through a real session. serve may set the fields that it needs, such as Podman.
func (c *Cluster) RunNode(serve func(*feature.Node)) {
	c.t.Helper()
	a := &agent{Cluster: c, changed: make(chan struct{}, 1), answers: make(chan workload.Answer, 16)}
	kept, err := cache.New(cache.Options{Dir: c.t.TempDir()})
	c.Must(err)
	a.node = &feature.Node{
		Cache: kept, Epoch: c.Master.Epoch,
		ID: selfID, ClusterID: "c-1", DataDir: c.t.TempDir(), RunDir: c.t.TempDir(), OnReport: func() { wake.Up(a.changed) },
		View:   func() workload.View { return workload.View{ClusterID: "c-1", Nodes: c.Master.Nodes()} },
		Logger: slog.New(slog.NewTextHandler(c.t.Output(), nil)),
	}
	serve(a.node)
	runtest.Run(c.t, "the features", a.node.Run)
	runtest.Run(c.t, "the session", a.run)
	runtest.Eventually(c.t, "main is Ready", func() string {
		if n := c.Master.Nodes()[0]; n.Status != topology.StatusReady {
			return "it is " + string(n.Status)
		}
		return ""
	})
}

func (a *agent) run(ctx context.Context) error {
	defer a.work.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	a.work.Go(func() { a.synchronize(ctx) })
	hello := workload.Hello{Node: selfID, IP: "127.0.0.1", GossipPort: 7946, APIPort: 7443, Format: topology.Format, Time: a.Now()}
	err := a.Master.Attach(ctx, connection, hello, func(n workload.Notice) error {
		switch {
		case n.Ping != 0:
			a.answers <- workload.Answer{Pong: n.Ping}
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
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// synchronize fetches the plan and sends a report after each change. Calls fail until the session is open, and its first
// notice triggers another attempt.
func (a *agent) synchronize(ctx context.Context) {
	for applied := int64(0); ; {
		select {
		case <-a.changed:
		case <-ctx.Done():
			return
		}
		if p, err := a.Master.Plan(ctx, selfID, applied, ""); err == nil && p != nil {
			a.node.Apply(*p)
			applied = p.Revision
		}
		_, _ = a.Master.Heartbeat(ctx, connection, workload.Heartbeat{Node: selfID, AppliedRevision: applied})
		_ = a.Master.Report(ctx, connection, workload.Report{Node: selfID, Complete: true, Format: topology.Format, Features: a.node.Reports()})
	}
}

func (a *agent) serve(ctx context.Context, o workload.Open) {
	mine, theirs := stream.Pipe()
	c := stream.NewConn(mine)
	defer c.Close()
	if o.Request.Feature == nil || a.Master.AcceptStream(ctx, connection, selfID, o.ID, theirs) != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	a.work.Go(func() {
		<-c.Done()
		cancel()
	})
	if end := a.node.Serve(ctx, c, *o.Request.Feature); c.End(end) == nil {
		<-ctx.Done()
	}
}
