package api

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// AcceptStream accepts a stream that a node has opened on request.
func (s *Service) AcceptStream(ctx context.Context, c Caller, node string, id uint64, w streamproto.Wire) error {
	if err := auth.Authorize(c.Principal, auth.SelfWrite, auth.OwnedBy(node)); err != nil {
		return Classify(err)
	}
	if s.StreamHub == nil {
		return s.notAMaster()
	}
	return classified(s.StreamHub.AcceptStream(ctx, c.Connection, node, id, w))
}

// RelayStream opens a stream to an attached node on behalf of another master, which has already authorized the request.
func (s *Service) RelayStream(
	ctx context.Context,
	p auth.Principal,
	node string,
	r streamproto.StreamRequest,
) (streamproto.Wire, error) {
	if err := auth.Authorize(p, auth.MastersTalk, auth.Cluster()); err != nil {
		return nil, Classify(err)
	}
	if s.StreamHub == nil {
		return nil, s.notAMaster()
	}
	if err := r.Validate(); err != nil {
		return nil, Invalidf("relay a stream: %w", err)
	}
	w, err := s.StreamHub.RelayStream(ctx, p.ID, node, r)
	return w, classified(err)
}

// Command is a command to run in a container. The node and the container are given by ID or name.
type Command struct {
	Node      string                  `path:"id"`
	Container string                  `path:"container"`
	Request   streamproto.ExecRequest `body:"json"`
}

// audit returns the command name but never its arguments, which may contain secrets.
func (c Command) audit() (operation, resource string) {
	operation = "exec"
	if c.Request.OneOff {
		operation = "run"
	}
	return operation, c.resource(c.Node + "/" + c.Container)
}

// resource shortens the container's name and the program's path, so that the program's name fits in an audit entry.
func (c Command) resource(container string) string {
	const maxContainer, maxProgram = 44, 32
	program := ""
	if len(c.Request.Command) > 0 {
		program = auth.Redact(c.Request.Command[0])
	}
	if len(program) > maxProgram {
		program = path.Base(program)
	}
	return fmt.Sprintf("%.*s: %s", maxContainer, auth.Redact(container), program)
}

// RunInContainer runs a command in a container and returns its stream. The audit log records the command name but never
// its arguments.
var RunInContainer = op.Op[Command, streamproto.Wire]{
	ID: "runInContainer", Route: "POST /api/v1/nodes/{id}/containers/{container}/exec",
	Summary: "run a command in a container",
	Needs:   auth.ContainersExec, On: op.Filtered[Command], ServedBy: op.AnyNode,
	Flags: op.OwnNode | op.NoWait | op.HandlerAudits, Audit: Command.audit,
}

func (s *Service) runInContainer(
	ctx context.Context, p auth.Principal, command Command,
) (_ streamproto.Wire, err error) {
	operation, resource := command.audit()
	e := s.entry(ctx, p, auth.ContainersExec, operation, resource)
	defer func() { s.record(p, e, err) }()
	r := command.Request
	r.Container = command.Container
	n, err := s.findFresh(ctx, command.Node)
	if err := s.AuthorizeExec(p, n.ID); err != nil {
		return nil, err // do not reveal which names exist
	}
	if err != nil {
		return nil, err
	}
	request := streamproto.StreamRequest{Exec: &r}
	if err := request.Validate(); err != nil {
		return nil, Invalidf("run a command: %w", err)
	}
	c, ok := s.container(n.ID, r.Container)
	if ok {
		r.Container = c.ID
		e.App = c.Labels[workload.LabelApp]
		name := n.Name + "/" + c.Name
		if service := c.Labels[workload.LabelService]; service != "" {
			name = path.Join(e.App, service, strings.Replace(c.Labels[workload.LabelSlot], n.ID, n.Name, 1))
		}
		e.Resource = topology.Shorten(command.resource(name))
	}
	if err := s.mayEnter(ctx, p, n.ID, c); err != nil {
		return nil, err
	}
	s.Logger.Info("running command in container", "by", p.String(), "what", e.Resource)
	return s.open(ctx, n, request)
}

// Enter calls use with the IDs of a service's running container and its node, if p may run commands in it. slot is a
// number, a node name, or empty for the lowest running slot. The operation must have the op.HandlerAudits flag: Enter
// audits its start, and again if it fails.
func (v View) Enter(ctx context.Context, p auth.Principal, app, service, slot, operation, resource string,
	use func(node, container string) error) error {
	return v.enter(ctx, p, app, service, slot, operation, resource, false, use)
}

// EnterMounts is like Enter, but uses a container that is not running if no other one matches.
func (v View) EnterMounts(ctx context.Context, p auth.Principal, app, service, slot, operation, resource string,
	use func(node, container string) error) error {
	return v.enter(ctx, p, app, service, slot, operation, resource, true, use)
}

func (v View) enter(
	ctx context.Context,
	p auth.Principal,
	app, service, slot, operation, resource string,
	orStopped bool,
	use func(node, container string) error,
) (err error) {
	e := v.s.entry(ctx, p, auth.ContainersExec, operation, resource)
	e.App = topology.Shorten(app)
	defer func() {
		if err != nil {
			v.s.record(p, e, err)
		}
	}()
	all := v.Instances(app)
	for n, i := range slices.Concat(all, all) { // the second round takes those that are not running
		stopped := orStopped && n >= len(all) && i.State != workload.StateLost
		inSlot := slot == "" || slot == i.Slot || slot == i.NodeName
		selected := i.App == app && i.Service == service && inSlot
		c, found := v.s.container(i.Node, i.Container)
		running := i.State.Runs() && i.State != workload.StateStopping
		usable := running || stopped
		if !selected || !found || !usable {
			continue
		}
		if err := v.s.mayEnter(ctx, p, i.Node, c); err != nil {
			return err
		}
		v.s.record(p, e, nil)
		return use(i.Node, c.ID)
	}
	return NotFoundf("no running container of %.200q found", strings.TrimSuffix(app+"/"+service+"/"+slot, "/")).
		WithHint("run `piccolo ps` to list the running containers")
}

// Terminal is a command to run in a container with a terminal.
type Terminal struct {
	Node      string `path:"id"`
	Container string `path:"container"`
	// Command is the program, repeated for each argument. The default is sh.
	Command []string `query:"command"`
	Rows    uint16   `query:"rows" default:"24"`
	Cols    uint16   `query:"cols" default:"80"`
}

func (t Terminal) command() Command {
	if cmp.Or(t.Command...) == "" {
		t.Command = []string{"sh"}
	}
	return Command{t.Node, t.Container, streamproto.ExecRequest{
		Command: t.Command, Env: []string{"TERM=xterm-256color"}, Stdin: true, TTY: true, Rows: t.Rows, Cols: t.Cols,
	}}
}

// OpenTerminal runs a command with a terminal, over a WebSocket.
var OpenTerminal = op.Op[Terminal, streamproto.Wire]{
	ID: "openTerminal", Route: "GET /api/v1/nodes/{id}/containers/{container}/terminal", Summary: "open a terminal",
	Needs: auth.ContainersExec, On: op.Filtered[Terminal], ServedBy: op.AnyNode,
	Flags: op.OwnNode | op.NoWait | op.HandlerAudits,
	Audit: func(t Terminal) (string, string) { return t.command().audit() },
}

func (s *Service) openTerminal(ctx context.Context, p auth.Principal, t Terminal) (streamproto.Wire, error) {
	return s.runInContainer(ctx, p, t.command())
}

// AuthorizeExec checks that p may run commands in at least some containers on a node.
func (s *Service) AuthorizeExec(p auth.Principal, node string) error {
	return classified(auth.Authorize(p, auth.ContainersExec, auth.Resource{Owner: node, Filtered: true}))
}

// AuthorizeLogs checks that p may read container logs on a node, or on all nodes for "".
func (s *Service) AuthorizeLogs(p auth.Principal, node string) error {
	return classified(auth.Authorize(p, auth.LogsRead, auth.Resource{Owner: node, Filtered: true}))
}

// Logs calls deliver for each log line of a container until the log ends, ctx is done, or deliver fails. The node and
// the container are given by ID or name and looked up in possibly stale state, so logs are readable without a quorum.
func (s *Service) Logs(
	ctx context.Context,
	p auth.Principal,
	ref string,
	r streamproto.LogRequest,
	deliver func(streamproto.LogLine) error,
) error {
	n, err := s.find(ref)
	if err := s.AuthorizeLogs(p, n.ID); err != nil {
		return err
	}
	if err != nil {
		return err
	}
	if err := (streamproto.StreamRequest{Logs: &r}).Validate(); err != nil {
		return Invalidf("read logs: %w", err)
	}
	c, ok := s.container(n.ID, r.Container)
	if !ok {
		c = workload.Container{ID: r.Container, Name: r.Container}
	}
	resource := auth.Resource{Owner: n.ID, App: c.Labels[workload.LabelApp]}
	if err := auth.Authorize(p, auth.LogsRead, resource); err != nil {
		return Classify(err)
	}
	c.NodeName = n.Name
	return s.readLog(ctx, n, c, r, deliver)
}

// container finds a node's container by ID, name or ID prefix.
func (s *Service) container(node, ref string) (found workload.Container, ok bool) {
	for _, c := range s.Knowledge.Containers(node) {
		if c.ID == ref || c.Name == ref {
			return c, true
		}
		if len(ref) >= 4 && strings.HasPrefix(c.ID, ref) && !ok {
			found, ok = c, true
		}
	}
	return found, ok
}

// open opens a stream to a node.
func (s *Service) open(ctx context.Context, n topology.Node, r streamproto.StreamRequest) (streamproto.Wire, error) {
	if s.Streams == nil || !s.IsMaster() && n.ID != s.Self.Status().ID {
		return nil, s.notAMaster()
	}
	w, err := s.Streams.OpenStream(ctx, n.ID, r)
	return w, classified(err)
}

// readLog delivers the lines of one container.
func (s *Service) readLog(
	ctx context.Context,
	n topology.Node,
	c workload.Container,
	r streamproto.LogRequest,
	deliver func(streamproto.LogLine) error,
) error {
	r.Container = c.ID
	w, err := s.open(ctx, n, streamproto.StreamRequest{Logs: &r})
	if err != nil {
		return err
	}
	in := &output{c: stream.NewConn(w)}
	defer func() { _ = in.c.Close() }() // read-only stream
	defer context.AfterFunc(ctx, func() { _ = in.c.Close() })()
	lines := bufio.NewReaderSize(in, streamproto.MaxPiece)
	for {
		line, err := lines.ReadBytes('\n')
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, io.EOF) && in.ended:
			return FromStreamEnd("read logs of "+c.Name+" on "+n.Name, in.end)
		case err != nil:
			return LostStream("read logs of "+c.Name+" on "+n.Name, err)
		}
		var l streamproto.LogLine
		if err := json.Unmarshal(line, &l); err != nil {
			return fmt.Errorf("read logs of %s on %s: %w", c.Name, n.Name, err)
		}
		l.Node = n.ID
		l.NodeName = n.Name
		l.Container = c.Name
		l.App, l.Service, l.Slot = instanceOf(c)
		if err := deliver(l); err != nil {
			return err
		}
	}
}

// LostStream returns the error for a stream that closed without a final piece.
func LostStream(doing string, err error) error {
	if known, ok := errors.AsType[*Error](err); ok && known.Kind != KindInternal {
		e := &Error{Kind: known.Kind, Message: doing + ": " + known.Message, Hint: known.Hint, Err: err}
		if e.Kind == KindUnavailable {
			return e.interrupted()
		}
		return e
	}
	return Interruptedf("%s: lost connection to the node", doing)
}

// output reads the stdout of a stream.
type output struct {
	c     *stream.Conn
	rest  []byte
	ended bool
	end   streamproto.StreamEnd
}

func (o *output) Read(b []byte) (int, error) {
	for len(o.rest) == 0 {
		p, err := o.c.Next()
		if err != nil {
			return 0, err
		}
		switch p.Kind {
		case streamproto.PieceStdout:
			o.rest = p.Data
		case streamproto.PieceEnd:
			o.ended = true
			o.end = p.End
			return 0, io.EOF
		}
	}
	n := copy(b, o.rest)
	o.rest = o.rest[n:]
	return n, nil
}

// faults maps stream faults to error kinds.
func faults() map[streamproto.Fault]Kind {
	return map[streamproto.Fault]Kind{
		streamproto.FaultInvalid:     KindInvalid,
		streamproto.FaultNotFound:    KindNotFound,
		streamproto.FaultConflict:    KindConflict,
		streamproto.FaultTooMany:     KindTooMany,
		streamproto.FaultUnavailable: KindUnavailable,
		streamproto.FaultFailed:      KindInternal,
	}
}

// FromStreamEnd converts the end of a stream to an error. It returns nil if the request succeeded.
func FromStreamEnd(doing string, e streamproto.StreamEnd) error {
	if e.Fault == "" {
		return nil
	}
	if e.Fault == streamproto.FaultInterrupted {
		return Interruptedf("%s: %s", doing, e.Message)
	}
	return &Error{Kind: cmp.Or(faults()[e.Fault], KindInternal), Message: doing + ": " + e.Message}
}

// ToStreamEnd converts an error to the end of a stream.
func ToStreamEnd(err error) streamproto.StreamEnd {
	e := Classify(err)
	end := streamproto.StreamEnd{Fault: streamproto.FaultFailed, Message: e.Error()}
	for fault, kind := range faults() {
		if kind == e.Kind {
			end.Fault = fault
		}
	}
	return end
}

func (s *Service) serveCommands() {
	op.Handle(s.Router, RunInContainer, s.runInContainer)
	op.Handle(s.Router, OpenTerminal, s.openTerminal)
}
