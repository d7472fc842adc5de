package endpoints

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

const (
	// sendTimeout is the timeout for one message, and sendRetry is the delay before a retry.
	sendTimeout = 3 * time.Second
	sendRetry   = time.Second
	// maxRuns limits the daemon runs per node for which reports are kept.
	maxRuns = 4
	// firstProbePause and maxProbePause bound the backoff between probes of an unresponsive node.
	firstProbePause = time.Second
	maxProbePause   = 10 * time.Second
	// grace is how long a node stays Unreachable before it is Lost. It is long enough to replug a cable, and short
	// enough that clients on a LAN get an error within 5 s.
	grace = 2500 * time.Millisecond
)

// State is the state of an instance or a node.
type State int

const (
	// Lost means that a node has been Unreachable for the grace period.
	Lost State = iota - 2
	// Unreachable means that not even the node's kernel responds through the tunnel.
	Unreachable
	// Down means that the instance or node is not known to respond.
	Down
	// Draining means that an instance finishes its current requests but gets no new ones. It is also the state when
	// nothing is known yet.
	Draining
	// Ready means that the instance or node accepts requests.
	Ready
)

// Options configures a Table. All fields are required.
type Options struct {
	Identity *pki.Identity
	// Run returns the mesh's ID for this run of the daemon.
	Run func() string
	// Probe checks a node. It returns Ready if the daemon responds, Draining if the daemon is stopped or the result is
	// inconclusive, Down if the daemon does not respond, and Unreachable if the kernel does not either.
	Probe func(ctx context.Context, node string) State
	// Send sends a message to a node.
	Send func(ctx context.Context, node string, message []byte) error
	// OnChange is called when a state may have changed. It must not block.
	OnChange func()
	Logger   *slog.Logger
}

// Table holds the states of the instances on all nodes. It is safe for concurrent use.
type Table struct {
	opts   Options
	wakeup chan struct{} // capacity 1

	mu sync.Mutex
	// local is this node's report, derived from statuses. It is nil until the local instances are known.
	local    *report
	statuses []workload.InstanceStatus
	// processes holds the watched processes of local containers. The file is nil once the process has exited.
	processes map[process]*os.File
	closed    bool
	number    uint64
	nodes     map[string]*node
}

// node is the state of another node.
type node struct {
	// run is the daemon run that the mesh last reported, or "".
	run string
	// state is the result of the last probe. suspected (capacity 1) triggers an immediate probe.
	state     State
	suspected chan struct{}
	probing   bool
	// reports is keyed by run, because a report may arrive before the mesh announces its run.
	reports map[string]report
	// outdated means that the node lacks the latest local report. sending means that a send is in progress.
	outdated, sending bool
}

// New returns a Table. Call Run to start it.
func New(o Options) *Table {
	return &Table{opts: o, wakeup: make(chan struct{}, 1), nodes: map[string]*node{}, processes: map[process]*os.File{}}
}

func (t *Table) node(id string) *node {
	n := t.nodes[id]
	if n == nil {
		n = &node{reports: map[string]report{}, state: Ready, suspected: make(chan struct{}, 1)}
		t.nodes[id] = n
	}
	return n
}

// SetLocal sets the statuses of this node's instances.
func (t *Table) SetLocal(all []workload.InstanceStatus) {
	t.mu.Lock()
	if !t.closed {
		t.statuses = all
		t.watchProcesses()
	}
	t.mu.Unlock()
	t.updateLocal()
}

// watchProcesses updates the watches on local container processes. The caller holds mu.
func (t *Table) watchProcesses() {
	now := map[process]bool{}
	for _, s := range t.statuses {
		if s.PID == 0 {
			continue
		}
		p := process{pid: s.PID, container: s.Container}
		now[p] = true
		if _, known := t.processes[p]; known {
			continue
		}
		file, err := p.watch(func() { t.processExited(p) })
		if err == nil || errors.Is(err, unix.ESRCH) {
			t.processes[p] = file
		}
	}
	for p, file := range t.processes {
		if !now[p] {
			file.Close()
			delete(t.processes, p)
		}
	}
}

func (t *Table) processExited(p process) {
	t.mu.Lock()
	if file := t.processes[p]; file != nil {
		file.Close()
		t.processes[p] = nil
	}
	t.mu.Unlock()
	t.updateLocal()
}

// updateLocal rebuilds the local report and, if it changed, schedules it for sending.
func (t *Table) updateLocal() {
	next := &report{}
	t.mu.Lock()
	for _, s := range t.statuses {
		file, watched := t.processes[process{pid: s.PID, container: s.Container}]
		switch {
		case s.StartedAt == nil || s.Paused || watched && file == nil: // not running, regardless of its reported state
		case s.State == workload.StateHealthy, s.State == workload.StateRunning && !s.Checked(nil):
			next.Serving = append(next.Serving, s.ID)
		case s.State == workload.StateStopping, s.State == workload.StateRunning, s.State == workload.StateUnhealthy:
			next.Ending = append(next.Ending, s.ID)
		}
	}
	same := t.local != nil && slices.Equal(t.local.Serving, next.Serving) && slices.Equal(t.local.Ending, next.Ending)
	if !same {
		t.local = next
		for _, n := range t.nodes {
			n.outdated = true
		}
	}
	t.mu.Unlock()
	if !same {
		wake.Up(t.wakeup)
		t.opts.OnChange()
	}
}

// NodeJoined records that the mesh has seen a node with the given daemon run, and sends that node the local report.
func (t *Table) NodeJoined(id, run string) {
	t.mu.Lock()
	n := t.node(id)
	n.run = run
	n.state = Ready
	n.outdated = true
	maps.DeleteFunc(n.reports, func(of string, _ report) bool { return of != run })
	wake.Up(n.suspected)
	t.mu.Unlock()
	wake.Up(t.wakeup)
	t.opts.OnChange()
}

// Resend sends the local report again to nodes that may have missed it.
func (t *Table) Resend(ids ...string) {
	t.mu.Lock()
	for _, id := range ids {
		t.node(id).outdated = true
	}
	t.mu.Unlock()
	wake.Up(t.wakeup)
}

// Suspect triggers a probe of a node that may be unreachable.
func (t *Table) Suspect(id string) {
	t.mu.Lock()
	wake.Up(t.node(id).suspected)
	t.mu.Unlock()
	wake.Up(t.wakeup)
}

// Receive handles a message from another node. It ignores forged and stale messages.
func (t *Table) Receive(message []byte) {
	r, err := verify(t.opts.Identity.CA(), message)
	if err != nil {
		t.opts.Logger.Debug("rejected instance list", "error", err)
		return
	}
	t.mu.Lock()
	n := t.node(r.Node)
	newer := r.Number > n.reports[r.Run].Number && (r.Run == n.run || len(n.reports) < maxRuns)
	if newer {
		n.reports[r.Run] = r
	}
	t.mu.Unlock()
	if newer {
		t.opts.OnChange()
	}
}

// State returns the last known state of an instance on the node with the given ID.
func (t *Table) State(id, instance string) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id == t.opts.Identity.ID() {
		if t.local == nil {
			return Ready // containers keep running while the daemon restarts
		}
		return t.local.state(instance)
	}
	n := t.nodes[id]
	if n == nil {
		return Draining
	}
	r, known := n.reports[n.run]
	if !known {
		return max(Down, min(n.state, Draining))
	}
	return max(Down, min(n.state, r.state(instance)))
}

// Announced is like State for another node, but an instance is Down until that node has reported it.
func (t *Table) Announced(id, instance string) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil || n.state <= Down {
		return Down
	}
	return n.reports[n.run].state(instance)
}

// RunsHere reports whether an instance is known to run on this node.
func (t *Table) RunsHere(instance string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.local != nil && t.local.state(instance) != Down
}

// NodeState returns the result of a node's last probe, or Ready if it has never been suspected.
func (t *Table) NodeState(id string) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := t.nodes[id]; n != nil {
		return n.state
	}
	return Ready
}

func (r report) state(instance string) State {
	switch {
	case slices.Contains(r.Serving, instance):
		return Ready
	case slices.Contains(r.Ending, instance):
		return Draining
	}
	return Down
}

// Run sends the local report to other nodes and probes suspected nodes until ctx is canceled.
func (t *Table) Run(ctx context.Context) error {
	defer t.close()
	var working sync.WaitGroup
	defer working.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-t.wakeup:
		}
		t.mu.Lock()
		for id, n := range t.nodes {
			canReceive := n.state == Ready && n.run != ""
			if n.outdated && !n.sending && canReceive && t.local != nil {
				n.sending = true
				working.Go(func() { t.send(ctx, id) })
			}
			if len(n.suspected) > 0 && !n.probing {
				n.probing = true
				working.Go(func() { t.probe(ctx, id, n) })
			}
		}
		t.mu.Unlock()
	}
}

// probe probes a node until it responds.
func (t *Table) probe(ctx context.Context, id string, n *node) {
	pause := &backoff.ExponentialBackOff{InitialInterval: firstProbePause, Multiplier: 2, MaxInterval: maxProbePause}
	var lostAt time.Time // the end of the grace period
	for again := time.After(0); ; {
		select {
		case <-n.suspected:
		case <-again:
		case <-ctx.Done():
			return
		}
		began := time.Now()
		state := t.opts.Probe(ctx, id)
		if ctx.Err() != nil {
			return
		}
		t.mu.Lock()
		if state == Unreachable && n.state > Unreachable {
			lostAt = began.Add(grace)
		}
		if state == Unreachable && !began.Before(lostAt) {
			state = Lost
		}
		changed := n.state != state
		n.state = state
		n.probing = state != Ready
		t.mu.Unlock()
		if state == Unreachable {
			again = time.After(min(firstProbePause/2, time.Until(lostAt)))
		} else {
			again = time.After(pause.NextBackOff())
		}
		if changed {
			t.opts.Logger.Debug("node state changed", "node", id, "state", state)
			t.opts.OnChange()
		}
		if state == Ready {
			wake.Up(t.wakeup) // it may lack the latest report
			return
		}
	}
}

// send sends the latest report to a node, retrying until it is delivered or the node is no longer Ready.
func (t *Table) send(ctx context.Context, id string) {
	for {
		r, needed := t.next(id)
		if !needed {
			return
		}
		message, err := r.sign(t.opts.Identity)
		if err == nil {
			once, cancel := context.WithTimeout(ctx, sendTimeout)
			err = t.opts.Send(once, id, message)
			cancel()
		}
		if err == nil {
			continue
		}
		t.opts.Logger.Debug("cannot send instance list", "node", id, "error", err)
		t.mu.Lock()
		t.nodes[id].outdated = true
		t.mu.Unlock()
		if !wake.Sleep(ctx, sendRetry) {
			return
		}
	}
}

// next returns the report to send to a node. needed is false if the node is up to date or not Ready.
func (t *Table) next(id string) (r report, needed bool) {
	run := t.opts.Run()
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if !n.outdated || n.state != Ready {
		n.sending = false
		return r, false
	}
	n.outdated = false
	t.number++
	r = *t.local
	r.Node = t.opts.Identity.ID()
	r.Run = run
	r.Number = t.number
	return r, true
}

// close stops all process watches.
func (t *Table) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	t.statuses = nil
	t.watchProcesses()
}

const (
	// Kind is the first byte of this package's messages.
	Kind = 's'
	// maxMessage is the message size limit in bytes. It allows 500 instances with long names.
	maxMessage = 128 << 10
	// purpose is the signature context, which prevents reuse of a signature for another kind of message.
	purpose = "piccolo: which instances of a node answer"
)

var errInvalid = errors.New("invalid instance list")

// report is the full list of a node's running instances.
type report struct {
	Node string `json:"node"`
	// Run is the mesh's ID for the daemon run. Number increases with each report of that run.
	Run    string `json:"run"`
	Number uint64 `json:"number"`
	// Serving instances are ready. Ending instances are running but get no new requests.
	Serving []string `json:"serving,omitempty"`
	Ending  []string `json:"ending,omitempty"`
}

// signedReport is the wire form of a report. Certificate is the node's certificate in DER.
type signedReport struct {
	Report      []byte `json:"report"`
	Certificate []byte `json:"certificate"`
	Signature   []byte `json:"signature"`
}

func (r report) sign(by *pki.Identity) ([]byte, error) {
	var signed signedReport
	var err error
	if signed.Report, err = json.Marshal(r); err != nil {
		return nil, err
	}
	if signed.Certificate, signed.Signature, err = by.Sign(purpose, signed.Report); err != nil {
		return nil, err
	}
	out, err := json.Marshal(signed)
	if err == nil && len(out) >= maxMessage {
		err = fmt.Errorf("instance list is too large (%d bytes): the limit is %d", len(out), maxMessage)
	}
	return append([]byte{Kind}, out...), err
}

// verify parses a message and checks that the node it describes has signed it.
func verify(ca *x509.Certificate, message []byte) (report, error) {
	var signed signedReport
	var r report
	if len(message) == 0 || message[0] != Kind || len(message) > maxMessage ||
		json.Unmarshal(message[1:], &signed) != nil {
		return r, errInvalid
	}
	peer, err := pki.VerifyNode(ca, signed.Certificate, purpose, signed.Report, signed.Signature)
	if err != nil {
		return r, err
	}
	if json.Unmarshal(signed.Report, &r) != nil || r.Node != peer.ID {
		return r, fmt.Errorf("%w: signed by node %s", errInvalid, peer.ID)
	}
	return r, nil
}

// process is a container's main process.
type process struct {
	pid       int
	container string
}
