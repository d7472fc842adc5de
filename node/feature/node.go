package feature

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/hostpath"
	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store/cache"
)

// Node is what every node, master or sub, gives the part of a feature that works on the board. OnPlan, Handle and Go
// may only be called from the feature's ServeNode.
type Node struct {
	ID, ClusterID string
	// DataDir also holds the node's key and certificates; see [pki.LoadIdentity].
	DataDir, RunDir string
	// Program is the path of the piccolo binary.
	Program string
	// Start runs a command as a service, and Launch runs one that is connected to stream, both outside the daemon's
	// sandbox. They are nil unless the daemon runs under systemd.
	Start  func(name, description string, command []string) error
	Launch func(command []string, stream *os.File) error
	// Stopping reports whether the machine is shutting down. It is nil without systemd.
	Stopping func() bool
	Podman   *podman.Engine
	// Proc is the mount point of procfs.
	Proc string
	// PodmanRoot is Podman's storage directory.
	PodmanRoot string
	Identity   *pki.Identity
	// Source has the current certificate, and Clock the trusted time.
	Source *pki.Source
	Clock  *pki.Clock
	// View returns the node's latest view of the cluster.
	View func() workload.View
	// Epoch returns the latest epoch that the node knows. It is at least that of the plan.
	Epoch func() workload.Epoch
	// Containers returns Podman's latest list of containers, without calling Podman.
	Containers func() []podman.Container
	// PortTaken reports whether another program is using a port that every node publishes. It may be nil.
	PortTaken func(workload.PublishedPort) bool
	// Online reports whether the node has a session with a master.
	Online func() bool
	// Runner runs the plan's instances, and Checker runs commands in their containers without writing to disk.
	Runner  *runner.Runner
	Checker *podman.HealthChecker
	// Paths guards the calls on users' paths, which may hang.
	Paths *hostpath.Guard
	// Changed has capacity 1, and is signaled when Online or the status of an instance may have changed. Only one
	// feature may receive from it.
	Changed chan struct{}
	// Secret returns a secret that the node's instances may use, also while offline.
	Secret func(ctx context.Context, name string) ([]byte, error)
	// Prefetch ensures that the node has the image of a service that its plan lists as standby, or is about to.
	Prefetch func(context.Context, workload.ContainerSpec) error
	// Cache stores small values on the node's disk.
	Cache *cache.Cache
	// Event records an event about a part of an app, also while offline. Each subject has its own rate limit.
	Event func(topic, app, subject string, severity workload.Severity, message workload.Text)
	// Audit adds an entry to the cluster's audit log, also while offline. It waits for the node's disk.
	Audit func(auth.AuditEntry)
	// OnReport is called when the result of Reports has changed.
	OnReport func()
	Logger   *slog.Logger

	planners, contesters []func(workload.Plan)
	editors              []func(workload.Plan) workload.Plan
	removers             []func(context.Context, string)
	creators             []func(*podman.Spec)
	starters             []func(podman.Container)
	observers            []func()
	handlers             map[string]Handler
	loops                []func(context.Context) error

	mu      sync.Mutex
	reports map[string]json.RawMessage
}

// Handler serves a call of [Host.Open]. Reading s returns io.EOF only after the master's CloseWrite. ctx is done when
// the master closes the stream or the node loses its session.
type Handler func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error

// OnPlan calls apply with the feature's part of every plan that the node applies, or with nil if the plan has none. The
// first plan is the saved one, which may be outdated. apply must not block.
func (n *Node) OnPlan(name string, apply func(json.RawMessage)) {
	n.OnWholePlan(func(p workload.Plan) { apply(p.Features[name]) })
}

// OnWholePlan is like OnPlan, but passes the whole plan, which apply must not modify.
func (n *Node) OnWholePlan(apply func(workload.Plan)) { n.planners = append(n.planners, apply) }

// EditPlan lets edit change each plan before the node applies it. The saved plan stays as the masters sent it. edit must
// not block, nor modify what its argument refers to.
func (n *Node) EditPlan(edit func(workload.Plan) workload.Plan) { n.editors = append(n.editors, edit) }

// Edit returns a plan with the features' changes.
func (n *Node) Edit(p workload.Plan) workload.Plan {
	for _, edit := range n.editors {
		p = edit(p)
	}
	return p
}

// OnContestedPlan is like OnPlan for the plans of restored masters that the node does not apply; see
// [workload.Plan.Contests].
func (n *Node) OnContestedPlan(name string, see func(json.RawMessage)) {
	n.contesters = append(n.contesters, func(p workload.Plan) { see(p.Features[name]) })
}

// OnCreate calls f before the runner creates a container. f may change the spec, but not the contents of its maps.
func (n *Node) OnCreate(f func(*podman.Spec)) { n.creators = append(n.creators, f) }

// Creating passes the spec of a new container to the features.
func (n *Node) Creating(s *podman.Spec) {
	for _, f := range n.creators {
		f(s)
	}
}

// OnStart calls f before each start of a container, with its state after the previous run. The start waits for f.
func (n *Node) OnStart(f func(podman.Container)) { n.starters = append(n.starters, f) }

// Starting notifies the features that a container is about to start.
func (n *Node) Starting(c podman.Container) {
	for _, f := range n.starters {
		f(c)
	}
}

// OnContainers calls f when the result of Containers may have changed. f must not block.
func (n *Node) OnContainers(f func()) { n.observers = append(n.observers, f) }

// ContainersChanged notifies the features of a new list of containers.
func (n *Node) ContainersChanged() {
	for _, f := range n.observers {
		f()
	}
}

// OnRemove calls f with a container's ID before the runner removes that container. The removal waits for f.
func (n *Node) OnRemove(f func(ctx context.Context, container string)) {
	n.removers = append(n.removers, f)
}

// Removing notifies the features that a container is about to be removed.
func (n *Node) Removing(ctx context.Context, container string) {
	for _, f := range n.removers {
		f(ctx, container)
	}
}

// Handle registers the handler for a name.
func (n *Node) Handle(name string, h Handler) {
	if n.handlers == nil {
		n.handlers = map[string]Handler{}
	}
	n.handlers[name] = h
}

// Handler returns the handler for a name, so that an operation can call it without a master.
func (n *Node) Handler(name string) Handler { return n.handlers[name] }

// Go runs loop until the daemon stops. If loop fails, its error is logged and it is restarted after a pause.
func (n *Node) Go(loop func(context.Context) error) { n.loops = append(n.loops, loop) }

// Report sets the feature's part of the node's report to the JSON form of value, or removes it if that is null. Every
// change is written to the masters' disks. After a restart of the daemon, the part is missing until it is set again.
func (n *Node) Report(name string, value any) {
	b, err := json.Marshal(value)
	if err != nil || len(b) > workload.MaxFeatureBytes {
		n.Logger.Error("cannot report the state of a feature", "feature", name, "bytes", len(b), "error", err)
		return
	}
	n.mu.Lock()
	before := n.reports[name]
	next := map[string]json.RawMessage{name: b}
	if string(b) == "null" {
		delete(next, name)
	}
	for other, report := range n.reports {
		if other != name {
			next[other] = report
		}
	}
	n.reports = next
	n.mu.Unlock()
	if !bytes.Equal(before, next[name]) {
		n.OnReport()
	}
}

// Reports returns the features' parts of the node's report. The caller must not modify them.
func (n *Node) Reports() map[string]json.RawMessage {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.reports
}

// Apply passes a plan to the features.
func (n *Node) Apply(p workload.Plan) {
	for _, apply := range n.planners {
		apply(p)
	}
}

// Contest passes a contested plan to the features.
func (n *Node) Contest(p workload.Plan) {
	for _, see := range n.contesters {
		see(p)
	}
}

// Serve runs the handler for a request and returns the last piece of its stream.
func (n *Node) Serve(ctx context.Context, c *stream.Conn, r streamproto.FeatureRequest) streamproto.StreamEnd {
	err := error(api.Invalidf("this version of piccolo does not support %.40q", r.Name))
	if h := n.handlers[r.Name]; h != nil {
		err = h(ctx, r.Body, &duplex{conn: c, out: streamproto.PieceStdout})
	}
	if err == nil {
		return streamproto.StreamEnd{}
	}
	if silent, ok := errors.AsType[*hostpath.SilentError](err); ok {
		err = api.Conflictf("%v", silent).WithHint("check its server or disk, then try again")
	}
	e := api.Classify(err)
	end := api.ToStreamEnd(err)
	end.Message = e.Message
	end.Hint = e.Hint
	// During a shutdown, the services and mounts that a handler needs may be gone before the daemon is.
	if errors.Is(e, op.ErrInterrupted) || e.Kind == api.KindInternal && n.Stopping != nil && n.Stopping() {
		end.Fault = streamproto.FaultInterrupted
	}
	return end
}

// restartPause is the delay before a failed loop is restarted.
const restartPause = 5 * time.Second

// Run runs the features' loops until ctx is done.
func (n *Node) Run(ctx context.Context) error {
	var running sync.WaitGroup
	for _, loop := range n.loops {
		running.Go(func() {
			for err := loop(ctx); err != nil && ctx.Err() == nil; err = loop(ctx) {
				n.Logger.Error("feature failed; restarting it", "error", err)
				if !wake.Sleep(ctx, restartPause) {
					return
				}
			}
		})
	}
	<-ctx.Done()
	running.Wait()
	return nil
}
