package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// events is a log with one line.
type events []json.RawMessage

func (e events) Events() []json.RawMessage { return e }

var oneEvent = events{json.RawMessage(`{"kind":"NodeStatus","message":"Ready"}`)}

// operation is one thing that can be asked of a service.
type operation struct {
	name string
	do   func(context.Context, *api.Service, auth.Principal) error
	// may says what happens to each of the principals, in their order: y, or
	// U (unauthenticated) or D (denied).
	may string
	// writes says that it changes something.
	writes bool
}

func err1[A any](_ A, err error) error         { return err }
func err2[A, B any](_ A, _ B, err error) error { return err }

// principals, in the order of the letters of operation.may.
func principals(f *cluster) []auth.Principal {
	return []auth.Principal{
		auth.Anonymous(), auth.Node(f.board.ID, topology.RoleSub), auth.Node(f.Main.ID, topology.RoleMaster), admin,
		auth.Local(f.Main.ID, topology.RoleMaster), auth.Local(f.board.ID, topology.RoleSub),
	}
}

// reached returns nil if err is of the kind with which the master refuses an authorized request.
func reached(kind api.Kind, err error) error {
	if kindOf(err) == kind {
		return nil
	}
	return err
}

// startRunning returns a cluster in which main and board each have a container, and down does not run.
func startRunning(t *testing.T) (c *cluster, down *featuretest.Node) {
	t.Parallel()
	c = start(t)
	c.Main.Run().ReportContainers(workload.Container{ID: "c3", Name: "app", State: "running"})
	c.board.Run().ReportContainers(featuretest.Container("shop", "web"))
	return c, c.Join("down")
}

func closed(w streamproto.Wire, err error) error {
	if err == nil {
		_ = w.Close()
	}
	return err
}

func operations(f *cluster) []operation {
	caller := func(p auth.Principal) api.Caller { return api.Caller{Principal: p, Connection: featuretest.Connection} }
	count := 0
	newName := func() string { count++; return fmt.Sprint("new-", count) }
	return []operation{
		{"list nodes", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListNodes.Run(c, s.Router, p, op.None{}))
		}, "UDyyyy", false},
		{"its own node", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetNode.Run(c, s.Router, p, f.board.ID))
		}, "Uyyyyy", false},
		{"its own node by name", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetNode.Run(c, s.Router, p, "board"))
		}, "Uyyyyy", false},
		{"another node", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetNode.Run(c, s.Router, p, "down"))
		}, "UDyyyy", false},
		{"patch node", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.PatchNode.Run(c, s.Router, p, api.NodeChange{Node: f.board.ID, Patch: api.NodePatch{LogLevel: new(string)}}))
		}, "UDDyyD", true},
		{"remove node", func(c context.Context, s *api.Service, p auth.Principal) error {
			node := f.board
			if p.ID != node.ID {
				node = f.Join(newName())
			}
			return err1(api.RemoveNode.Run(c, s.Router, p, node.ID))
		}, "UDDyyD", true},
		{"all containers", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListContainers.Run(c, s.Router, p, api.ContainersQuery{}))
		}, "UDyyyy", false},
		{"its own containers", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListNodeContainers.Run(c, s.Router, p, api.NodeContainersQuery{Node: "board", ContainersQuery: api.ContainersQuery{Stats: true}}))
		}, "Uyyyyy", false},
		{"other containers", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListNodeContainers.Run(c, s.Router, p, api.NodeContainersQuery{Node: "main"}))
		}, "UDyyyy", false},
		{"its own logs", func(c context.Context, s *api.Service, p auth.Principal) error {
			return s.Logs(c, p, "board", streamproto.LogRequest{Container: "web"}, nil)
		}, "Uyyyyy", false},
		{"other logs", func(c context.Context, s *api.Service, p auth.Principal) error {
			return s.Logs(c, p, "main", streamproto.LogRequest{Container: "app"}, nil)
		}, "UDyyyy", false},
		{"logs of an unknown node", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindNotFound, s.Logs(c, p, "nobody", streamproto.LogRequest{Container: "app"}, nil))
		}, "UDyyyy", false},
		{"logs of an app", func(c context.Context, s *api.Service, p auth.Principal) error {
			return s.AppLogs(c, p, api.AppLogRequest{App: "shop"}, nil)
		}, "UDyyyy", false},
		{"run a command", func(c context.Context, s *api.Service, p auth.Principal) error {
			return closed(api.RunInContainer.Run(c, s.Router, p, api.Command{Node: "main", Container: "app", Request: streamproto.ExecRequest{Command: []string{"ls"}}}))
		}, "UDDyyD", true},
		{"run a command on a sub", func(c context.Context, s *api.Service, p auth.Principal) error {
			return closed(api.RunInContainer.Run(c, s.Router, p, api.Command{Node: "board", Container: "web", Request: streamproto.ExecRequest{Command: []string{"ls"}}}))
		}, "UDDyyy", true},
		{"accept a stream", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindNotFound, s.AcceptStream(c, caller(p), f.board.ID, 1, nil))
		}, "UyDDDy", true},
		{"relay a stream", func(c context.Context, s *api.Service, p auth.Principal) error {
			return closed(s.RelayStream(c, p, f.board.ID, streamproto.StreamRequest{Logs: &streamproto.LogRequest{Container: "web"}}))
		}, "UDyDDD", false},
		{"topology", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetTopology.Run(c, s.Router, p, op.None{}))
		}, "UDyyyy", false},
		{"put topology", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.PutTopology.Run(c, s.Router, p, api.TopologyChange{Topology: topology.ClusterTopology{Name: "home", Type: topology.TypeBasic, Config: topology.DefaultConfig()}}))
		}, "UDDyyD", true},
		{"alerts", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListAlerts.Run(c, s.Router, p, op.None{}))
		}, "UDyyyy", false},
		{"status", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.GetStatus.Run(c, s.Router, p, op.None{}))
		}, "UDyyyy", false},
		{"events", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListEvents.Run(c, s.Router, p, api.EventsRequest{Log: oneEvent, EventQuery: api.EventQuery{}}))
		}, "UDyyyy", false},
		{"watch all", func(_ context.Context, s *api.Service, p auth.Principal) error { return s.AuthorizeWatch(p, nil) }, "UDyyyy", false},
		{"create token", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.CreateToken.Run(c, s.Router, p, api.TokenRequest{}))
		}, "UDDyyD", true},
		{"list tokens", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListTokens.Run(c, s.Router, p, op.None{}))
		}, "UDDyyD", false},
		{"delete token", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindNotFound, err1(api.DeleteToken.Run(c, s.Router, p, "x")))
		}, "UDDyyD", true},
		{"create admin", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.CreateAdminToken.Run(c, s.Router, p, api.AdminTokenRequest{}))
		}, "UDDDyD", true},
		{"list admins", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.ListAdminTokens.Run(c, s.Router, p, op.None{}))
		}, "UDDyyD", false},
		{"delete admin", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindNotFound, err1(api.DeleteAdminToken.Run(c, s.Router, p, "x")))
		}, "UDDDyD", true},
		{"register", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(s.Register(c, p, nil, f.NewNode(newName()).Registration()))
		}, "yyyyyD", true},
		{"renew", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindInvalid, err2(s.Renew(c, caller(p), nil)))
		}, "UyyDyy", true},
		{"leave cluster", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindConflict, s.LeaveCluster(c, api.Caller{Principal: p, Connection: "another"}, f.board.ID))
		}, "UyDDDy", true},
		{"attach", func(c context.Context, s *api.Service, p auth.Principal) error {
			return reached(api.KindInvalid, s.Attach(c, caller(p), workload.Hello{Node: f.board.ID}, nil, nil))
		}, "UyDDDy", true},
		{"heartbeat", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(s.Heartbeat(c, caller(p), workload.Heartbeat{Node: f.board.ID}))
		}, "UyDDDy", true},
		{"report", func(c context.Context, s *api.Service, p auth.Principal) error {
			return s.Report(c, caller(p), workload.Report{Node: f.board.ID, Format: topology.Format})
		}, "UyDDDy", true},
		{"plan", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(s.Plan(c, caller(p), f.board.ID, 0, ""))
		}, "UyDDDy", true},
		{"leave self", func(c context.Context, s *api.Service, p auth.Principal) error {
			return err1(api.Leave.Run(c, s.Router, p, op.None{}))
		}, "UDDDyD", true},
	}
}

// TestDeniedRequestsChangeNothing sends every request as every principal to a master. A denial has no effect and is
// audited, except for anonymous callers: they must not be able to write to the flash.
func TestDeniedRequestsChangeNothing(t *testing.T) {
	f, _ := startRunning(t)
	for _, o := range operations(f) {
		for i, p := range principals(f) {
			f.forget()
			began := f.Now()
			err := o.do(t.Context(), f.Service, p)
			want := map[byte]api.Kind{'y': "", 'U': api.KindUnauthenticated, 'D': api.KindDenied}[o.may[i]]
			if got := kindOf(err); got != want {
				t.Errorf("%s as %s: %q (%v), want %q", o.name, p, got, err, want)
				continue
			}
			if err != nil && f.wrote {
				t.Errorf("%s as %s was refused, but wrote to the store", o.name, p)
			}
			if want == api.KindUnauthenticated && len(f.audit) > 0 {
				t.Errorf("%s as a stranger was recorded: %+v", o.name, f.audit)
			}
			for _, e := range f.audit {
				if e.Principal != p.String() || e.Action == "" || e.At.Before(began) || (e.Outcome == "denied") != (err != nil) {
					t.Errorf("%s as %s: recorded as %+v", o.name, p, e)
				}
			}
		}
	}
}

// TestEveryChangeIsRecorded, done or denied, with what it was about.
func TestEveryChangeIsRecorded(t *testing.T) {
	f, down := startRunning(t)
	for _, o := range operations(f) {
		f.forget()
		s := f.Service
		_ = o.do(t.Context(), s, auth.Node(down.ID, topology.RoleSub))
		denied := len(f.audit)
		_ = o.do(t.Context(), s, admin)
		outcome := auth.OutcomeOK
		if o.name == "delete token" {
			outcome = string(api.KindNotFound)
		}
		administers := o.writes && strings.HasPrefix(o.may, "UDDyy")
		if administers && (denied != 1 || f.audit[0].Outcome != "denied" || len(f.audit) != 2 || f.audit[1].Outcome != outcome) {
			t.Errorf("%s: audit log = %+v, want one denial and then the outcome %v", o.name, f.audit, outcome)
		}
		if !o.writes && len(f.audit) > 0 {
			t.Errorf("%s only reads, and was recorded", o.name)
		}
	}
}

// TestSubServesReadsAndRefusesMasterOperations: what only a master can do is refused with the way to one, and reading
// works.
func TestSubServesReadsAndRefusesMasterOperations(t *testing.T) {
	f, _ := startRunning(t)
	s := f.board.SubService()
	root := auth.Local(f.board.ID, topology.RoleSub)
	for _, o := range operations(f) {
		if o.name == "leave self" || o.name == "its own node" || o.name == "run a command on a sub" || !o.writes {
			continue
		}
		for _, p := range []auth.Principal{root, admin, auth.Node(f.board.ID, topology.RoleSub)} {
			err := o.do(t.Context(), s, p)
			if got := kindOf(err); got != api.KindUnavailable && got != api.KindDenied {
				t.Errorf("%s as %s: %q (%v)", o.name, p, got, err)
			}
		}
	}
	for master, hint := range map[string]string{"10.0.0.1:7443": "--server https://10.0.0.1:7443", "": "--server"} {
		attached := newSnapshot()
		attached.master = master
		err := err1(api.CreateToken.Run(t.Context(), attached.serve(t, false).Router, admin, api.TokenRequest{}))
		if kindOf(err) != api.KindUnavailable || !strings.Contains(err.Error(), hint) {
			t.Errorf("with master %q: %v", master, err)
		}
	}
	if nodes, err := api.ListNodes.Run(t.Context(), s.Router, root, op.None{}); err != nil || len(nodes) != len(f.Master.Nodes()) {
		t.Errorf("nodes: %v, %v", nodes, err)
	}
	if s.IsMaster() {
		t.Error("it takes itself for a master")
	}
	if err := err1(api.Leave.Run(t.Context(), s.Router, root, op.None{})); err != nil || !f.board.Left.Load() {
		t.Errorf("leave: %v", err)
	}
}
