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

	"github.com/cenkalti/backoff/v5"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

const (
	// sendTimeout bounds one message to a node, and sendRetry is the pause after one that failed.
	sendTimeout = 3 * time.Second
	sendRetry   = time.Second
	// maxRuns bounds the runs of a node's daemon of which reports are kept.
	maxRuns = 4
	// firstProbePause and maxProbePause lie between two probes of a node that does not answer.
	firstProbePause = time.Second
	maxProbePause   = 10 * time.Second
	// grace is how long a node stays Unreachable before it is Lost: long enough to plug a cable in
	// again, short enough that clients on a LAN get an error within 5 s.
	grace = 2500 * time.Millisecond
)

// State of an instance, or of a node.
type State int

const (
	// Lost: a node that has been Unreachable for the grace period.
	Lost State = iota - 2
	// Unreachable: a node whose kernel does not answer through the tunnel either.
	Unreachable
	// Down: it is not known to answer requests.
	Down
	// Draining: it finishes the requests that it has, and gets no new ones. Also the state of one of
	// which nothing is known yet.
	Draining
	// Ready for requests.
	Ready
)

// Options of a Table. All are needed.
type Options struct {
	Identity *pki.Identity
	// Run is what the mesh calls this run of the daemon.
	Run func() string
	// Probe asks a node: it is Ready if its daemon answers, Draining if the daemon is stopped or
	// nothing can be said, Down if the daemon is silent, and Unreachable if the machine is too.
	Probe func(ctx context.Context, node string) State
	// Send sends a node a message.
	Send func(ctx context.Context, node string, message []byte) error
	// OnChange is called when a state may have changed. It must not block.
	OnChange func()
	Logger   *slog.Logger
}

// Table has the states of all nodes' instances. Its methods may be called by many goroutines at
// once.
type Table struct {
	opts   Options
	wakeup chan struct{} // capacity 1

	mu sync.Mutex
	// local is nil until this node knows its instances, of which these are the statuses.
	local    *report
	statuses []workload.InstanceStatus
	// processes of local containers that are watched; the file is nil once one has ended.
	processes map[process]*os.File
	closed    bool
	number    uint64
	nodes     map[string]*node
}

// node is another one.
type node struct {
	// run that the mesh heard last, empty for none.
	run string
	// state as it was probed last. suspected (capacity 1) has it probed again at once.
	state     State
	suspected chan struct{}
	probing   bool
	// reports by the run that they are of: one may come before the mesh tells of its run.
	reports map[string]report
	// outdated: it lacks the newest local report; sending: that is under way.
	outdated, sending bool
}

// New starts nothing.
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

// SetLocal takes the statuses of this node's own instances.
func (t *Table) SetLocal(all []workload.InstanceStatus) {
	t.mu.Lock()
	if !t.closed {
		t.statuses = all
		t.watchProcesses()
	}
	t.mu.Unlock()
	t.updateLocal()
}

// watchProcesses watches those of the local containers. The caller holds mu.
func (t *Table) watchProcesses() {
	now := map[process]bool{}
	for _, s := range t.statuses {
		if s.PID == 0 {
			continue
		}
		p := process{s.PID, s.Container}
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

// updateLocal has the others told if a local instance has another state than before.
func (t *Table) updateLocal() {
	next := &report{}
	t.mu.Lock()
	for _, s := range t.statuses {
		file, watched := t.processes[process{s.PID, s.Container}]
		switch {
		case s.StartedAt == nil || s.Paused || watched && file == nil: // it has ended, whatever its status says
		case s.State == workload.StateHealthy, s.State == workload.StateRunning && !s.Checked(nil):
			next.Serving = append(next.Serving, s.ID)
		case s.State == workload.StateStopping, s.State == workload.StateRunning:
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

// NodeJoined is to be called when the mesh hears a node, with the run of its daemon. The node is
// sent everything.
func (t *Table) NodeJoined(id, run string) {
	t.mu.Lock()
	n := t.node(id)
	n.run, n.state, n.outdated = run, Ready, true
	maps.DeleteFunc(n.reports, func(of string, _ report) bool { return of != run })
	wake.Up(n.suspected)
	t.mu.Unlock()
	wake.Up(t.wakeup)
	t.opts.OnChange()
}

// Suspect is to be called when somebody does not hear a node.
func (t *Table) Suspect(id string) {
	t.mu.Lock()
	wake.Up(t.node(id).suspected)
	t.mu.Unlock()
	wake.Up(t.wakeup)
}

// Receive takes another node's message. One that is forged or old changes nothing.
func (t *Table) Receive(message []byte) {
	r, err := verify(t.opts.Identity.CA(), message)
	if err != nil {
		t.opts.Logger.Debug("a node's list of instances is refused", "error", err)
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

// State of a node's instance, as far as this node knows.
func (t *Table) State(id, instance string) State {
	t.mu.Lock()
	defer t.mu.Unlock()
	if id == t.opts.Identity.ID() {
		if t.local == nil {
			return Ready // a daemon that starts finds its containers running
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

// NodeState returns the result of a node's last probe; Ready if it has never been suspected.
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

// Run sends the other nodes what they lack, and probes those that are suspected, until ctx ends.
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
			if n.outdated && !n.sending && n.state == Ready && n.run != "" && t.local != nil {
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

// probe probes a node until it answers.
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
		n.state, n.probing = state, state != Ready
		t.mu.Unlock()
		if state == Unreachable {
			again = time.After(min(firstProbePause/2, time.Until(lostAt)))
		} else {
			again = time.After(pause.NextBackOff())
		}
		if changed {
			t.opts.Logger.Debug("a node was probed", "node", id, "state", state)
			t.opts.OnChange()
		}
		if state == Ready {
			wake.Up(t.wakeup) // it may lack the newest report
			return
		}
	}
}

// send sends a node the newest report until it has it.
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
		t.opts.Logger.Debug("a node did not get the list of instances", "node", id, "error", err)
		t.mu.Lock()
		t.nodes[id].outdated = true
		t.mu.Unlock()
		select {
		case <-time.After(sendRetry):
		case <-ctx.Done():
			return
		}
	}
}

// next is the report that a node is to get; needed is false if it lacks none, or is away.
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
	r.Node, r.Run, r.Number = t.opts.Identity.ID(), run, t.number
	return r, true
}

// close ends what watches processes.
func (t *Table) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed, t.statuses = true, nil
	t.watchProcesses()
}

const (
	// Kind is the first byte of a message of this package between nodes.
	Kind = 's'
	// maxMessage bounds one, in bytes: 500 instances with long names.
	maxMessage = 128 << 10
	// purpose keeps a signature from being taken for one of another thing.
	purpose = "piccolo: which instances of a node answer"
)

var errInvalid = errors.New("not a valid list of instances")

// report has the instances of a node: all that it has, each time.
type report struct {
	Node string `json:"node"`
	// Run of the node's daemon, as the mesh calls it. Number is higher for a later report of it.
	Run    string `json:"run"`
	Number uint64 `json:"number"`
	// Serving instances are ready. Ending ones run, and finish the requests that they have.
	Serving []string `json:"serving,omitempty"`
	Ending  []string `json:"ending,omitempty"`
}

// signedReport is a report as it is sent, with the certificate (DER) of the node's key.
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
		err = fmt.Errorf("it has %d bytes, at most %d are read", len(out), maxMessage)
	}
	return append([]byte{Kind}, out...), err
}

// verify reads a message, which the node itself must have signed.
func verify(ca *x509.Certificate, message []byte) (report, error) {
	var signed signedReport
	var r report
	if len(message) == 0 || message[0] != Kind || len(message) > maxMessage || json.Unmarshal(message[1:], &signed) != nil {
		return r, errInvalid
	}
	peer, err := pki.VerifyNode(ca, signed.Certificate, purpose, signed.Report, signed.Signature)
	if err != nil {
		return r, err
	}
	if json.Unmarshal(signed.Report, &r) != nil || r.Node != peer.ID {
		return r, fmt.Errorf("%w: node %s has signed it", errInvalid, peer.ID)
	}
	return r, nil
}

// process is the first one of a container.
type process struct {
	pid       int
	container string
}
