package client_test

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// server is a master whose sessions are tapped.
type server struct {
	*cluster
	tap
	address string
	stop    func()
}

func serve(t *testing.T) *server {
	m := &server{cluster: start(t)}
	m.tap = tap{m.Service.Sessions, make(chan any, 16), make(chan error, 1)}
	m.Service.Sessions = m.tap
	s, _, stop := m.Serve()
	m.address, m.stop = s.Addr().String(), stop
	return m
}

// tap copies heartbeats, reports and answers to received. An error in fail fails the next heartbeat.
type tap struct {
	api.Sessions
	received chan any
	fail     chan error
}

func (s tap) Heartbeat(ctx context.Context, connection string, h workload.Heartbeat) (workload.HeartbeatReply, error) {
	if len(s.fail) > 0 {
		return workload.HeartbeatReply{}, <-s.fail
	}
	s.received <- h
	return s.Sessions.Heartbeat(ctx, connection, h)
}

func (s tap) Report(ctx context.Context, connection string, r workload.Report) error {
	s.received <- r
	return s.Sessions.Report(ctx, connection, r)
}

func (s tap) Attach(ctx context.Context, connection string, h workload.Hello, send func(workload.Notice) error, receive func() (workload.Answer, error)) error {
	return s.Sessions.Attach(ctx, connection, h, send, func() (workload.Answer, error) {
		a, err := receive()
		if copied := a; err == nil {
			if a.Stats != nil {
				copied.Stats = new(*a.Stats) // the master modifies its own
			}
			s.received <- copied
		}
		return a, err
	})
}

func (s tap) want(t *testing.T, sent any) {
	t.Helper()
	if diff := cmp.Diff(sent, receive(t, s.received), cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("(-sent +received):\n%s", diff)
	}
}

func receive[T any](t *testing.T, from <-chan T) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(runtest.Patience):
		t.Fatalf("nothing arrived on the %T", from)
	}
	return v
}

// attach opens the sub's session and waits for the master's view of the cluster.
func attach(ctx context.Context, t *testing.T, m *server, a *client.Agent, answers chan workload.Answer) (ended <-chan error) {
	t.Helper()
	viewed, result := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		result <- a.Attach(ctx, m.board.Hello(), func(n workload.Notice) {
			if n.View != nil && n.View.ClusterName == "home" {
				wake.Up(viewed)
			}
		}, answers)
	}()
	receive(t, viewed)
	return result
}

// dialAgent connects with the sub's certificate.
func dialAgent(t testing.TB, m *server) (*client.Agent, string) {
	t.Helper()
	a, err := client.DialAgent(limited(t), m.address, m.ClientTLS(m.board))
	must(t, err)
	t.Cleanup(func() { _ = a.Close() })
	return a, m.board.ID
}

func limited(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

func TestAgentCallsReachMaster(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, id := dialAgent(t, m)
	if a.Own != "127.0.0.1" || a.Master.Subject.CommonName != m.Main.Source.Current().Subject.CommonName {
		t.Errorf("connected from %s to %s", a.Own, a.Master.Subject.CommonName)
	}
	// A known node is admitted only if it proves that it holds its key.
	admission, err := a.Register(limited(t), m.board.Identity, m.board.Registration())
	if err != nil || admission.NodeID != id || admission.Plan.Revision == 0 || len(admission.Keyring.Keys) != 1 {
		t.Errorf("register: %+v, %v", admission, err)
	}
	attach(t.Context(), t, m, a, nil)
	at := m.Now().Truncate(time.Second)
	beat := workload.Heartbeat{Node: id, Sequence: 3, Usage: topology.Usage{At: at, Load1: 0.5}, AppliedRevision: 2, ApplyError: "why"}
	reply, err := a.Heartbeat(limited(t), beat)
	if err != nil || reply.PlanRevision < admission.Plan.Revision || reply.MasterTime.Before(at) {
		t.Errorf("heartbeat: %+v, %v", reply, err)
	}
	m.want(t, beat)
	report := workload.Report{Node: id, Sequence: 5, At: at, Conditions: topology.Reasons{topology.ReasonPodmanDown}, Containers: []workload.Container{{ID: "c1", State: "running", CreatedAt: at}}}
	must(t, a.Report(limited(t), report))
	m.want(t, report)
	runtest.Until(t, "no newer plan", func() bool {
		p, err := a.Plan(limited(t), id, 0, "")
		if err != nil || p == nil || p.LogLevel != "info" {
			t.Fatalf("a newer plan: %+v, %v", p, err)
		}
		p, err = a.Plan(limited(t), id, p.Revision, "")
		return err == nil && p == nil
	})
	certificate, err := a.Renew(limited(t), m.board.Registration().CSR)
	must(t, err)
	must(t, m.board.Identity.SaveCertificate(certificate, m.CA.PEM()))
	must(t, a.Leave(limited(t), id))
}

func TestAgentSessionSendsAnswersUntilCanceled(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, id := dialAgent(t, m)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	answers := make(chan workload.Answer, 1)
	ended := attach(ctx, t, m, a, answers)
	for _, answer := range []workload.Answer{{Pong: 7}, {Stats: &workload.StatsAnswer{Query: 8, Error: "none"}}} {
		answers <- answer
		m.want(t, answer)
	}
	must(t, err1(a.Heartbeat(limited(t), workload.Heartbeat{Node: id})))
	cancel()
	if err := receive(t, ended); !errors.Is(err, context.Canceled) {
		t.Errorf("the canceled session returned %v, want Canceled", err)
	}
}

// TestCallsFailAfterMasterStops checks that the session and all further calls fail.
func TestCallsFailAfterMasterStops(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, id := dialAgent(t, m)
	ended := attach(t.Context(), t, m, a, nil)
	m.stop()
	if receive(t, ended) == nil {
		t.Error("the session ended without an error")
	}
	if _, err := a.Heartbeat(limited(t), workload.Heartbeat{Node: id}); err == nil {
		t.Error("a heartbeat reached a master that has stopped")
	}
}

func TestAgentErrorsKeepTheirCause(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, id := dialAgent(t, m)
	for _, k := range api.Kinds() {
		m.fail <- (&api.Error{Kind: k.Kind, Message: "change node: no"}).WithHint("wait")
		_, err := a.Heartbeat(limited(t), workload.Heartbeat{Node: id})
		var e *api.Error
		if !errors.As(err, &e) || e.Kind != k.Kind || e.Message != "change node: no" || e.Hint != "wait" {
			t.Errorf("%s came back as %+v", k.Kind, err)
		}
	}
	must(t, err1(api.RemoveNode.Run(t.Context(), m.Service.Router, auth.Admin("anna"), "board")))
	runtest.Until(t, "the node is gone", func() bool { return m.board.Record().ID == "" })
	for name, err := range map[string]error{
		"heartbeat": err1(a.Heartbeat(limited(t), workload.Heartbeat{Node: id})), "report": a.Report(limited(t), workload.Report{Node: id}),
		"plan": err1(a.Plan(limited(t), id, 0, "")), "leave": a.Leave(limited(t), id), "renew": err1(a.Renew(limited(t), nil)),
		"register": err1(a.Register(limited(t), m.board.Identity, m.board.Registration())),
		"attach":   a.Attach(limited(t), m.board.Hello(), func(workload.Notice) {}, nil),
	} {
		if !errors.Is(err, topology.ErrRemoved) || !strings.Contains(err.Error(), "by admin anna") {
			t.Errorf("%s: error = %v, want ErrRemoved by admin anna", name, err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Nanosecond)
	defer cancel()
	if _, err := a.Heartbeat(ctx, workload.Heartbeat{Node: id}); !errors.Is(err, context.DeadlineExceeded) || api.Classify(err).Kind != api.KindUnavailable {
		t.Errorf("no time: %v", err)
	}
}

func err1[T any](_ T, err error) error { return err }

// The error names the address and says what answered there.
func TestDialAgentAcceptsOnlyOwnMasters(t *testing.T) {
	t.Parallel()
	m, other := serve(t), serve(t)
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	must(t, closed.Close())
	talker, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer talker.Close()
	go func() {
		for {
			c, err := talker.Accept()
			if err != nil {
				return
			}
			_, _ = io.WriteString(c, "SSH-2.0-OpenSSH_9.2\r\n")
			_ = c.Close()
		}
	}()
	config := m.ClientTLS(m.board)
	short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	for name, try := range map[string]struct {
		ctx     context.Context
		address string
		want    error
	}{
		"another cluster": {limited(t), other.address, pki.ErrOtherCluster}, "not piccolo": {limited(t), talker.Addr().String(), pki.ErrNotPiccolo},
		"silence": {short, silent.Addr().String(), context.DeadlineExceeded}, "closed port": {limited(t), closed.Addr().String(), nil},
	} {
		a, err := client.DialAgent(try.ctx, try.address, config)
		if err == nil {
			_ = a.Close()
			t.Errorf("%s: connected", name)
		} else if try.want != nil && !errors.Is(err, try.want) || !strings.Contains(err.Error(), try.address) {
			t.Errorf("%s: error = %v, want one that names %s (cause: %v)", name, err, try.address, try.want)
		}
	}
}

// TestCloseWithoutACall gives the connection back too.
func TestCloseWithoutACall(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, err := client.DialAgent(limited(t), m.address, m.ClientTLS(m.board))
	must(t, err)
	must(t, a.Close())
	m.stop() // would wait for a connection that is open
}

// TestPingResetsSilence checks that Silence grows on an idle connection until the master's ping resets it.
func TestPingResetsSilence(t *testing.T) {
	t.Parallel()
	m := serve(t)
	a, _ := dialAgent(t, m)
	must(t, err1(a.Register(limited(t), m.board.Identity, m.board.Registration())))
	tick := time.NewTicker(api.SignOfLife / 20)
	defer tick.Stop()
	end := time.After(testTimeout + 2*api.SignOfLife)
	for longest := a.Silence(); ; {
		select {
		case <-tick.C:
		case <-end:
			t.Fatalf("no ping from the master for %s", longest)
		}
		now := a.Silence()
		if now < longest && longest > api.SignOfLife/2 { // earlier traffic belongs to the call
			return
		}
		longest = max(longest, now)
	}
}
