package op

import (
	"context"
	"reflect"
	"strings"

	"piccolo.io/piccolo/node/auth"
)

// Op declares an operation. The doc comment of its variable is its description in the OpenAPI document.
type Op[In, Out any] struct {
	// ID is the OpenAPI operationId. Route is "METHOD /path". Summary is a phrase such as "remove a user".
	ID, Route, Summary string
	// Needs is the required permission. Only a Public operation may omit it.
	Needs auth.Action
	// On returns the resource that Needs is checked against. The default is the whole cluster.
	On func(In) auth.Resource
	// Audit describes the change for the audit log. It is required unless the method is GET.
	Audit func(In) (operation, resource string)
	// AuditAs replaces Needs as the action of the audit entry.
	AuditAs auth.Action
	// ServedBy selects the nodes that serve the operation. The default is Masters.
	ServedBy Servers
	Flags    Flags
	// Check rejects a malformed request before it is authorized or audited.
	Check func(In) error
	// Created returns the ID of the new record, and makes the response a 201 with a Location header.
	Created func(Out) string
	// Repeatable reports whether a change without an upload may be sent again after ErrInterrupted, even if it has
	// succeeded. A download is repeated only until its first byte.
	Repeatable func(In) bool
}

// None is an empty request, or a 204 response.
type None struct{}

// Servers selects the nodes that serve an operation.
type Servers uint8

const (
	// Masters means any master. A sub refers the caller to one.
	Masters Servers = iota
	// AnyNode includes subs, which answer from their last known state.
	AnyNode
	// Leader is like Masters, but the other masters forward the request to the leader.
	Leader
	// MastersOrSubRoot is like Masters, but on a sub the handler runs for root, and must authorize and audit that case.
	MastersOrSubRoot
	// LocalRoot means any node, but only for root on that node. The node is the resource, also in the audit entry.
	LocalRoot
)

// Flags are exceptions to how an operation is admitted.
type Flags uint8

const (
	// Public operations need no authentication. The handler verifies any credential in the request.
	Public Flags = 1 << iota
	// NoWait runs the handler without waiting until this master's state is current, and so without a quorum. A
	// change that needs a quorum must not have it, because only the gate can report that it has not started.
	NoWait
	// OwnNode also admits callers that have the permission only for their own node. The handler must check the node.
	OwnNode
	// HandlerAudits records only refusals, also of dry runs. Once the request is admitted, the handler writes the audit
	// entry.
	HandlerAudits
	// Long operations have no timeout, and are canceled if the caller disconnects. They may upload or download a
	// stream, and may call Report. A stream that stalls is canceled, unless the operation has both, which makes it a
	// tunnel.
	Long
)

// Filtered is the On of an operation whose handler hides or refuses the apps that the caller may not see.
func Filtered[In any](In) auth.Resource { return auth.Filtered() }

// Unaudited is the Audit of an operation that is not a GET but deliberately leaves no audit entry.
func Unaudited[In any](In) (operation, resource string) { return "", "" }

// Always is the Repeatable of an operation whose requests can all be repeated.
func Always[In any](In) bool { return true }

// Spec is an Op without its type parameters.
type Spec struct {
	ID, Route, Summary string
	Needs, AuditAs     auth.Action
	ServedBy           Servers
	Flags              Flags
	In, Out            reflect.Type
	// These are functions of In or Out, or nil functions.
	on, audit, check, created, repeatable, do any
}

// Spec returns the non-generic form of o.
func (o *Op[In, Out]) Spec() *Spec {
	return &Spec{
		ID:         o.ID,
		Route:      o.Route,
		Summary:    o.Summary,
		Needs:      o.Needs,
		AuditAs:    o.AuditAs,
		ServedBy:   o.ServedBy,
		Flags:      o.Flags,
		In:         reflect.TypeFor[In](),
		Out:        reflect.TypeFor[Out](),
		on:         o.On,
		audit:      o.Audit,
		check:      o.Check,
		created:    o.Created,
		repeatable: o.Repeatable,
	}
}

// Method returns the HTTP method of the route.
func (s *Spec) Method() string { method, _, _ := strings.Cut(s.Route, " "); return method }

// Path returns the path of the route.
func (s *Spec) Path() string { _, path, _ := strings.Cut(s.Route, " "); return path }

// Is reports whether the operation has the flag.
func (s *Spec) Is(f Flags) bool { return s.Flags&f != 0 }

// Creates reports whether the operation responds with 201.
func (s *Spec) Creates() bool { return isSet(s.created) }

// CreatedID returns the ID of the record in a response. It requires Creates.
func (s *Spec) CreatedID(out any) string { return call(s.created, out)[0].String() }

func isSet(function any) bool { return !reflect.ValueOf(function).IsNil() }

func call(function any, args ...any) []reflect.Value {
	values := make([]reflect.Value, len(args))
	for i, a := range args {
		values[i] = reflect.ValueOf(a)
	}
	return reflect.ValueOf(function).Call(values)
}

func asError(v reflect.Value) error {
	err, _ := v.Interface().(error) // nil for a nil error
	return err
}

// Access is what a request needs in order to run.
type Access struct {
	*Spec
	Resource auth.Resource
	// Operation and Subject are the results of Op.Audit. Operation is empty if the request is not audited.
	Operation, Subject string
}

// Gate authorizes and audits a request, and calls do if it is admitted. api.Service provides it.
type Gate func(ctx context.Context, p auth.Principal, a Access, do func(context.Context) error) error

// Router holds the operations of a node with their handlers. Add all of them before serving any.
type Router struct {
	Gate  Gate
	specs []*Spec
}

// Specs returns the operations in the order in which they were added.
func (r *Router) Specs() []*Spec { return r.specs }

// Handle serves o with do, which runs only after the gate has admitted the caller. It panics if o is added twice, has
// no permission, or is a change without an audit entry.
func Handle[In, Out any](r *Router, o Op[In, Out], do func(context.Context, auth.Principal, In) (Out, error)) {
	r.add(o.Spec(), do)
}

// HandleAction is like Handle for an operation without a result.
func HandleAction[In any](r *Router, o Op[In, None], do func(context.Context, auth.Principal, In) error) {
	r.add(o.Spec(), do)
}

// Guard adds an operation without a handler, for which Run only admits the caller. The transport then serves it by
// hand, and must audit any change.
func (r *Router) Guard(s *Spec) {
	r.add(s, nil)
}

func (r *Router) add(s *Spec, do any) {
	switch {
	case s.Needs == "" && !s.Is(Public):
		panic("op: " + s.ID + " needs a permission, or the Public flag")
	case s.Method() != "GET" && !isSet(s.audit):
		panic("op: " + s.ID + " is a change without an audit entry")
	case r.find(s.ID) != nil:
		panic("op: " + s.ID + " is added twice")
	}
	s.do = do
	r.specs = append(r.specs, s)
}

func (r *Router) find(id string) *Spec {
	for _, s := range r.specs {
		if s.ID == id {
			return s
		}
	}
	return nil
}

// Run performs o in this process as p, with the same permission check and audit entry as a request over HTTP.
func (o *Op[In, Out]) Run(ctx context.Context, r *Router, p auth.Principal, in In) (Out, error) {
	result, err := r.Run(ctx, o.ID, p, in)
	out, _ := result.(Out) // zero if the handler did not run
	return out, err
}

// Run is the non-generic form of Op.Run. It panics if the operation has not been added.
func (r *Router) Run(ctx context.Context, id string, p auth.Principal, in any) (out any, err error) {
	s := r.find(id)
	if s == nil {
		panic("op: " + id + " has no handler")
	}
	if isSet(s.check) {
		if err := asError(call(s.check, in)[0]); err != nil {
			return nil, err
		}
	}
	a := Access{Spec: s}
	if isSet(s.on) {
		a.Resource, _ = reflect.TypeAssert[auth.Resource](call(s.on, in)[0])
	}
	if isSet(s.audit) && (s.Is(HandlerAudits) || !s.dryRun(in)) {
		entry := call(s.audit, in)
		a.Operation = entry[0].String()
		a.Subject = entry[1].String()
	}
	err = r.Gate(ctx, p, a, func(ctx context.Context) error {
		if s.do == nil {
			return nil
		}
		results := call(s.do, ctx, p, in)
		if len(results) == 2 {
			out = results[0].Interface()
		}
		return asError(results[len(results)-1])
	})
	return out, err
}

func (s *Spec) dryRun(in any) bool {
	for _, p := range s.Params() {
		if p.In == InQuery && p.Name == "dry_run" {
			return p.Of(reflect.ValueOf(in)).Bool()
		}
	}
	return false
}
