package rpc_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/api/rpc"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { storetest.Main(m) }

const testTimeout = 30 * time.Second

// server is a master with the sub "board", which has joined but does not run.
type server struct {
	*featuretest.Cluster
	board   *featuretest.Node
	address string
}

func serve(t *testing.T, wrap ...func(*api.Options)) *server {
	c := featuretest.Start(t)
	for _, w := range wrap {
		w(&c.Service.Options)
	}
	s, _, _ := c.Serve()
	return &server{c, c.Join("board"), s.Addr().String()}
}

// attach returns a new connection on which the sub has a session.
func attach(t *testing.T, m *server) piccolov1.NodeAgentServiceClient {
	t.Helper()
	c := dial(t, m, m.board)
	s, err := c.Attach(t.Context())
	m.Must(err)
	m.Must(s.Send(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: piccolov1.FromHello(m.board.Hello())}}))
	m.Must(second(s.Recv()))
	return c
}

// failing fails sessions and heartbeats with the result of err.
type failing struct {
	api.Sessions
	err func() error
}

func (f failing) Attach(context.Context, string, workload.Hello, func(workload.Notice) error, func() (workload.Answer, error)) error {
	return f.err()
}

func (f failing) Heartbeat(context.Context, string, workload.Heartbeat) (workload.HeartbeatReply, error) {
	return workload.HeartbeatReply{}, f.err()
}

// dial connects with the certificate of a node, or as a stranger for nil.
func dial(t testing.TB, m *server, node *featuretest.Node) piccolov1.NodeAgentServiceClient {
	t.Helper()
	return piccolov1.NewNodeAgentServiceClient(connect(t, m, node))
}

func connect(t testing.TB, m *server, node *featuretest.Node) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+m.address, grpc.WithTransportCredentials(credentials.NewTLS(m.ClientTLS(node))))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// reason is what the details of an error say beside its code.
func reason(err error) (reason, hint string) {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info.GetReason(), info.GetMetadata()["hint"]
		}
	}
	return "", ""
}

// TestErrorsHaveTheCodesOfTheTable, and their hint beside them.
func TestErrorsHaveTheCodesOfTheTable(t *testing.T) {
	t.Parallel()
	errs := make(chan error, 1)
	m := serve(t, func(o *api.Options) { o.Sessions = failing{o.Sessions, func() error { return <-errs }} })
	c, self := dial(t, m, m.board), m.board.ID
	for _, k := range api.Kinds() {
		errs <- (&api.Error{Kind: k.Kind, Message: "change node: no"}).WithHint("wait")
		_, err := c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: self})
		what, hint := reason(err)
		if status.Code(err) != codes.Code(k.GRPC) || what != string(k.Kind) || hint != "wait" || status.Convert(err).Message() != "change node: no" {
			t.Errorf("%s: error %v, reason %q, hint %q; want the kind's code and name, and the original message and hint", k.Kind, err, what, hint)
		}
	}
	errs <- fmt.Errorf("%w: kitchen was removed", topology.ErrRemoved)
	_, err := c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: self})
	if what, _ := reason(err); status.Code(err) != codes.PermissionDenied || what != piccolov1.ReasonRemoved {
		t.Errorf("removed: %v, %q", err, what)
	}
	errs <- fmt.Errorf("refuse node kitchen: %w", topology.ErrIdentityInUse)
	_, err = c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: self})
	if what, _ := reason(err); status.Code(err) != codes.FailedPrecondition || what != piccolov1.ReasonIdentityInUse {
		t.Errorf("a second holder: %v, %q", err, what)
	}
}

// TestTLSKeyIdentifiesCaller: the key of the TLS connection says who calls, whatever the message says.
func TestTLSKeyIdentifiesCaller(t *testing.T) {
	t.Parallel()
	m := serve(t)
	sub, stranger, master := dial(t, m, m.board), dial(t, m, nil), dial(t, m, m.Main)
	self := m.board.ID
	calls := func(c piccolov1.NodeAgentServiceClient, node string) map[string]error {
		attach := func() error {
			s, err := c.Attach(bounded(t))
			if err != nil {
				return err
			}
			if err := s.Send(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: &piccolov1.Hello{NodeId: node}}}); err != nil && !errors.Is(err, io.EOF) { // Recv returns why it has ended
				return err
			}
			_, err = s.Recv()
			return err
		}
		return map[string]error{
			"heartbeat": second(c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: node})),
			"report":    second(c.ReportStatus(bounded(t), &piccolov1.StatusReport{NodeId: node})),
			"plan":      second(c.ReceiveConfig(bounded(t), &piccolov1.ConfigRequest{NodeId: node})),
			"leave":     second(c.Leave(bounded(t), &piccolov1.LeaveRequest{NodeId: node})),
			"attach":    attach(),
		}
	}
	for who, try := range map[string]struct {
		client piccolov1.NodeAgentServiceClient
		node   string
		want   codes.Code
	}{
		"a stranger":             {stranger, self, codes.Unauthenticated},
		"a sub as another":       {sub, "n-000000000000", codes.PermissionDenied},
		"a sub with no ID":       {sub, "", codes.PermissionDenied},
		"a master as one of its": {master, self, codes.PermissionDenied},
	} {
		for call, err := range calls(try.client, try.node) {
			if status.Code(err) != try.want {
				t.Errorf("%s: %s: %v, want %s", who, call, err, try.want)
			}
		}
	}
	if _, err := stranger.RenewCertificate(bounded(t), &piccolov1.RenewRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("renew as a stranger: %v", err)
	}
	joining := m.NewNode("new")
	if r, err := stranger.RegisterNode(bounded(t), piccolov1.FromRegistration(joining.Registration())); err != nil || r.GetNodeId() != joining.ID {
		t.Errorf("register as a stranger: %v, %v", r, err)
	}
	forged := piccolov1.FromRegistration(m.NewNode("forged").Registration())
	forged.Credentials.Proof = []byte{1}
	if _, err := stranger.RegisterNode(bounded(t), forged); status.Code(err) != codes.PermissionDenied {
		t.Errorf("register with a forged proof: %v", err)
	}
	// A certificate is renewed only for the caller.
	sub = attach(t, m)
	for key, want := range map[*featuretest.Node]codes.Code{m.board: codes.OK, joining: codes.InvalidArgument} {
		r, err := sub.RenewCertificate(bounded(t), &piccolov1.RenewRequest{Csr: key.Registration().CSR})
		if status.Code(err) != want || err == nil && len(r.GetCertificate()) == 0 {
			t.Errorf("renew with the key of %s: %v, %v", key.Name, r, err)
		}
	}
}

// TestAnonymousMessagesAreNotRead checks that messages from a client without a certificate are not buffered, except for a
// registration of bounded size.
func TestAnonymousMessagesAreNotRead(t *testing.T) {
	t.Parallel()
	m := serve(t)
	stranger := dial(t, m, nil)
	large := strings.Repeat("x", rpc.MaxMessage)
	_, err := stranger.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: large})
	if what, _ := reason(err); status.Code(err) != codes.Unauthenticated || what != string(api.KindUnauthenticated) {
		t.Errorf("a heartbeat: %.200v, %q", err, what)
	}
	if _, err := stranger.RegisterNode(bounded(t), &piccolov1.NodeRegistrationRequest{Hostname: large[:300<<10]}); err == nil || strings.Contains(err.Error(), "register node") {
		t.Errorf("a registration of 300 KiB reached the master: %v", err)
	}
}

func second[T any](_ T, err error) error { return err }

// The messages are rejected before they have any effect.
func TestInvalidAndOversizedMessagesAreRejected(t *testing.T) {
	t.Parallel()
	m := serve(t)
	c, self := attach(t, m), m.board.ID
	registration, hello := piccolov1.FromRegistration(m.NewNode("new").Registration()), piccolov1.FromHello(m.board.Hello())
	registration.GossipPort, hello.ApiPort = 70000, 70000
	open := func(first *piccolov1.AgentMessage) error {
		s, err := c.Attach(bounded(t))
		if err != nil {
			return err
		}
		if err := s.Send(first); err != nil {
			return err
		}
		_, err = s.Recv()
		return err
	}
	for name, err := range map[string]error{
		"a port":       second(c.RegisterNode(bounded(t), registration)),
		"a report":     second(c.ReportStatus(bounded(t), &piccolov1.StatusReport{NodeId: self, Containers: []*piccolov1.ContainerStatus{{Ports: []*piccolov1.Port{{HostPort: 70000}}}}})),
		"no hello":     open(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Pong{Pong: 1}}),
		"nothing":      open(&piccolov1.AgentMessage{}),
		"hello's port": open(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: hello}}),
	} {
		if status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: error = %v, want InvalidArgument", name, err)
		}
	}
	huge := &piccolov1.StatusReport{NodeId: self, Version: strings.Repeat("x", rpc.MaxMessage)}
	if _, err := c.ReportStatus(bounded(t), huge); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("a huge report: %.200v", err)
	}
	if _, err := c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: self}); err != nil {
		t.Errorf("and afterwards: %v", err)
	}
}

// TestPanicEndsOneCall also checks that the error reveals no internal details.
func TestPanicEndsOneCall(t *testing.T) {
	t.Parallel()
	m := serve(t, func(o *api.Options) { o.Sessions = failing{o.Sessions, func() error { panic("secret inside") }} })
	c, self := dial(t, m, m.board), m.board.ID
	for range 2 {
		_, err := c.Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: self})
		if status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
			t.Errorf("unary: %v", err)
		}
		s, err := c.Attach(bounded(t))
		if err != nil {
			t.Fatal(err)
		}
		_ = s.Send(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: &piccolov1.Hello{NodeId: self}}})
		if _, err := s.Recv(); status.Code(err) != codes.Internal || strings.Contains(err.Error(), "secret") {
			t.Errorf("stream: %v", err)
		}
	}
}

func TestNodeReceivesPlanAndReportIsAcknowledged(t *testing.T) {
	t.Parallel()
	m := serve(t)
	c, self := attach(t, m), m.board.ID
	var applied int64
	runtest.Until(t, "no newer plan", func() bool {
		r, err := c.ReceiveConfig(bounded(t), &piccolov1.ConfigRequest{NodeId: self, AppliedRevision: applied})
		m.Must(err)
		applied = max(applied, r.GetPlan().GetRevision())
		return r.GetPlan() == nil
	})
	if applied == 0 {
		t.Error("the node received no plan")
	}
	if r, err := c.ReportStatus(bounded(t), &piccolov1.StatusReport{NodeId: self, Sequence: 12}); err != nil || r.GetSequence() != 12 {
		t.Errorf("report: %v, %v", r, err)
	}
}

func TestGarbageIsRefused(t *testing.T) {
	t.Parallel()
	m := serve(t)
	config := m.ClientTLS(m.board)
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: testTimeout}
	post := func(method, kind string, body []byte) string {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+m.address+method, bytes.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Content-Type", kind)
		r.Header.Set("TE", "trailers")
		resp, err := client.Do(r)
		if err != nil {
			return err.Error()
		}
		defer resp.Body.Close()
		_, _ = io.Copy(io.Discard, resp.Body)
		if resp.ProtoMajor != 2 {
			t.Errorf("it speaks %s", resp.Proto)
		}
		return resp.Header.Get("Grpc-Status") + resp.Trailer.Get("Grpc-Status") + " " + resp.Status
	}
	const heartbeat = "/piccolo.v1.NodeAgentService/Heartbeat"
	for name, answer := range map[string]string{
		"no frame":          post(heartbeat, "application/grpc", []byte("x")),
		"a frame too short": post(heartbeat, "application/grpc", []byte{0, 0, 0, 0, 9, 1}),
		"a huge frame":      post(heartbeat, "application/grpc", []byte{0, 0xff, 0xff, 0xff, 0xff, 1}),
		"no protobuf":       post(heartbeat, "application/grpc", []byte{0, 0, 0, 0, 1, 0xff}),
		"compressed":        post(heartbeat, "application/grpc", []byte{1, 0, 0, 0, 1, 0xff}),
		"no such method":    post("/piccolo.v1.NodeAgentService/Explode", "application/grpc", nil),
		"no such service":   post("/a/b", "application/grpc", nil),
		"no path":           post("/", "application/grpc", nil),
	} {
		if strings.HasPrefix(answer, "0 ") || strings.HasPrefix(answer, " 200") {
			t.Errorf("%s: response = %s, want a failure", name, answer)
		}
	}
	if _, err := attach(t, m).Heartbeat(bounded(t), &piccolov1.HeartbeatRequest{NodeId: m.board.ID}); err != nil {
		t.Errorf("and afterwards: %v", err)
	}
}

// TestOldTLSIsRefused covers versions below 1.3.
func TestOldTLSIsRefused(t *testing.T) {
	t.Parallel()
	m := serve(t)
	config := m.ClientTLS(m.board)
	config.MinVersion, config.MaxVersion = tls.VersionTLS12, tls.VersionTLS12
	if conn, err := tls.Dial("tcp", m.address, config); err == nil {
		_ = conn.Close()
		t.Error("TLS 1.2 was accepted")
	}
}
