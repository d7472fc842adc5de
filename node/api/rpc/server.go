package rpc

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"path"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/internal/codec"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/split"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

// MaxMessage is the maximum size of a message from an agent, in bytes. It fits a report of a thousand containers with
// labels.
const MaxMessage = 4 << 20

// Identify authenticates a request by its bearer token or certificate.
type Identify func(*http.Request) (auth.Principal, error)

// New returns a handler that serves the gRPC services over HTTP/2 (content type application/grpc). Nodes are
// authenticated by their TLS client certificate, and callers of TopologyService by identify.
func New(s *api.Service, identify Identify, logger *slog.Logger) http.Handler {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	g := grpc.NewServer(
		grpc.MaxRecvMsgSize(MaxMessage),
		grpc.ForceServerCodecV2(codec.New()),
		grpc.UnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (resp any, err error) {
			defer recovered(logger, info.FullMethod, &err)
			resp, err = handle(ctx, req)
			return resp, toStatus(err)
		}),
		grpc.StreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) (err error) {
			defer recovered(logger, info.FullMethod, &err)
			return toStatus(handle(srv, stream))
		}),
	)
	piccolov1.RegisterNodeAgentServiceServer(g, &server{service: s})
	piccolov1.RegisterMasterServiceServer(g, &masters{service: s})
	piccolov1.RegisterTopologyServiceServer(g, &topologyServer{service: s})
	// gRPC buffers a call's messages before any handler runs, so unauthenticated calls go to a separate server without
	// their body.
	unauthenticated := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		return toStatus(stream.Context().Value(refusalKey{}).(error))
	}))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p, err := authenticate(r, identify)
		if err != nil {
			r.Body = http.NoBody
			err = fmt.Errorf("%s: %w", path.Base(r.URL.Path), err)
			unauthenticated.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), refusalKey{}, err)))
			return
		}
		from, _, _ := net.SplitHostPort(r.RemoteAddr) // empty if there is no address
		g.ServeHTTP(w, r.WithContext(context.WithValue(api.WithOrigin(r.Context(), from), principalKey{}, p)))
	})
}

// principalKey and refusalKey are the context keys for the caller and for its authentication error.
type (
	principalKey struct{}
	refusalKey   struct{}
)

// authenticate identifies the caller. Only RegisterNode allows anonymous calls.
func authenticate(r *http.Request, identify Identify) (p auth.Principal, err error) {
	p = peerOf(r.TLS)
	needed := "a client certificate"
	if strings.HasPrefix(r.URL.Path, "/"+piccolov1.TopologyService_ServiceDesc.ServiceName+"/") {
		if p, err = identify(r); err != nil {
			return p, err
		}
		needed = `the metadata "authorization: Bearer TOKEN"`
	}
	if p.Kind == auth.KindAnonymous && r.URL.Path != piccolov1.NodeAgentService_RegisterNode_FullMethodName {
		return p, fmt.Errorf("%w: %s is required", auth.ErrUnauthenticated, needed)
	}
	return p, nil
}

// recovered keeps a panic in one call from crashing the master.
func recovered(logger *slog.Logger, method string, err *error) {
	if p := recover(); p != nil {
		logger.Error("call panicked", "method", method, "panic", p, "stack", string(debug.Stack()))
		*err = status.Error(codes.Internal, "internal error")
	}
}

// helloTimeout is the timeout for the first message of a stream.
const helloTimeout = 5 * time.Second

// server serves the agents. A response returned together with an error is never sent.
type server struct {
	piccolov1.UnimplementedNodeAgentServiceServer
	service *api.Service
}

// connection returns the call's TLS connection state, or nil without TLS.
func connection(ctx context.Context) *tls.ConnectionState {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return nil
	}
	return &info.State
}

func principal(ctx context.Context) auth.Principal { return ctx.Value(principalKey{}).(auth.Principal) }

// peerOf returns the principal of the client certificate.
func peerOf(conn *tls.ConnectionState) auth.Principal {
	if conn == nil {
		return auth.Anonymous()
	}
	id, err := pki.PeerID(*conn)
	if err != nil {
		return auth.Anonymous()
	}
	return auth.Node(id.ID, id.Role)
}

// caller returns the principal and its connection, identified by the remote address and port, which are unique among
// open connections.
func caller(ctx context.Context) api.Caller {
	c := api.Caller{Principal: principal(ctx)}
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		c.Connection = p.Addr.String()
	}
	return c
}

func (s *server) RegisterNode(
	ctx context.Context,
	x *piccolov1.NodeRegistrationRequest,
) (*piccolov1.NodeRegistrationResponse, error) {
	r, err := x.Registration()
	if err != nil {
		return nil, err
	}
	a, err := s.service.Register(ctx, principal(ctx), connection(ctx), r)
	return piccolov1.FromAdmission(a), err
}

func (s *server) ReportStatus(ctx context.Context, x *piccolov1.StatusReport) (*piccolov1.StatusAck, error) {
	r, err := x.Report()
	if err != nil {
		return nil, err
	}
	return &piccolov1.StatusAck{Sequence: r.Sequence}, s.service.Report(ctx, caller(ctx), r)
}

func (s *server) Heartbeat(ctx context.Context, x *piccolov1.HeartbeatRequest) (*piccolov1.HeartbeatResponse, error) {
	reply, err := s.service.Heartbeat(ctx, caller(ctx), x.Heartbeat())
	return piccolov1.FromHeartbeatReply(reply), err
}

func (s *server) ReceiveConfig(ctx context.Context, x *piccolov1.ConfigRequest) (*piccolov1.ConfigResponse, error) {
	plan, err := s.service.Plan(ctx, caller(ctx), x.GetNodeId(), x.GetAppliedRevision(), x.GetApplyError())
	if err != nil || plan == nil {
		return &piccolov1.ConfigResponse{}, err
	}
	rest, compressed := split.Compress(*plan)
	sent := piccolov1.FromPlan(rest)
	if sent != nil {
		sent.Compressed = compressed
	}
	return &piccolov1.ConfigResponse{Plan: sent}, nil
}

// firstMessage waits at most helloTimeout, because an idle stream uses memory.
func firstMessage(stream piccolov1.NodeAgentService_AttachServer) (*piccolov1.AgentMessage, error) {
	type received struct {
		m   *piccolov1.AgentMessage
		err error
	}
	first := make(chan received, 1)
	go func() { // exits when the stream closes
		m, err := stream.Recv()
		first <- received{m, err}
	}()
	select {
	case r := <-first:
		return r.m, r.err
	case <-time.After(helloTimeout):
		return nil, api.Invalidf("attach: no hello received within %s", helloTimeout)
	case <-stream.Context().Done():
		return nil, stream.Context().Err()
	}
}

func (s *server) Attach(stream piccolov1.NodeAgentService_AttachServer) error {
	first, err := firstMessage(stream)
	if err != nil {
		return err
	}
	if first.GetHello() == nil {
		return api.Invalidf("attach: the first message must be a hello")
	}
	h, err := first.GetHello().ToHello()
	if err != nil {
		return err
	}
	send := func(n workload.Notice) error { return stream.Send(piccolov1.FromNotice(n)) }
	receive := func() (workload.Answer, error) {
		m, err := stream.Recv()
		if err != nil {
			return workload.Answer{}, err
		}
		return m.Answer(), nil
	}
	return s.service.Attach(stream.Context(), caller(stream.Context()), h, send, receive)
}

func (s *server) RenewCertificate(ctx context.Context, x *piccolov1.RenewRequest) (*piccolov1.RenewResponse, error) {
	certificate, ca, err := s.service.Renew(ctx, caller(ctx), x.GetCsr())
	return &piccolov1.RenewResponse{Certificate: certificate, Ca: ca}, err
}

func (s *server) FetchFile(ctx context.Context, x *piccolov1.FetchFileRequest) (*piccolov1.FetchFileResponse, error) {
	f, err := s.service.FetchFile(ctx, caller(ctx), x.GetNodeId(), workload.FileKind(x.GetKind()), x.GetName())
	return &piccolov1.FetchFileResponse{Version: f.Version, Content: f.Content}, err
}

func (s *server) FetchPlans(
	ctx context.Context,
	x *piccolov1.FetchPlansRequest,
) (*piccolov1.FetchPlansResponse, error) {
	sealed, more, err := s.service.FetchPlans(ctx, caller(ctx), x.GetNodeId(), x.GetHave())
	return &piccolov1.FetchPlansResponse{Letters: sealed, More: more}, err
}

// FetchBackup streams a backup to the node that was asked to hold it.
func (s *server) FetchBackup(
	x *piccolov1.FetchBackupRequest,
	stream grpc.ServerStreamingServer[piccolov1.BackupPiece],
) (err error) {
	ctx := stream.Context()
	b, err := s.service.HoldBackup(ctx, caller(ctx), x.GetNodeId())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	_, err = b.Write(pieces{stream})
	return err
}

// pieces is a writer that sends its input in messages of at most MaxPiece bytes.
type pieces struct {
	stream grpc.ServerStreamingServer[piccolov1.BackupPiece]
}

func (p pieces) Write(b []byte) (int, error) {
	n := 0
	for piece := range slices.Chunk(b, piccolov1.MaxPiece) {
		if err := p.stream.Send(&piccolov1.BackupPiece{Data: piece}); err != nil {
			return n, err
		}
		n += len(piece)
	}
	return n, nil
}

func (s *server) SendHistory(ctx context.Context, x *piccolov1.HistoryRequest) (*piccolov1.HistoryResponse, error) {
	reply, err := s.service.History(ctx, caller(ctx), x.History())
	return piccolov1.FromHistoryReply(reply), err
}

func (s *server) Leave(ctx context.Context, x *piccolov1.LeaveRequest) (*piccolov1.LeaveResponse, error) {
	return &piccolov1.LeaveResponse{}, s.service.LeaveCluster(ctx, caller(ctx), x.GetNodeId())
}

// toStatus converts an error to a gRPC status with the code from api.Kinds and the hint in its details.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := status.FromError(err); ok && !errors.As(err, new(*api.Error)) {
		return err
	}
	e := api.Classify(err)
	s := status.New(codes.Code(e.Kind.Codes().GRPC), e.Message)
	reason := string(e.Kind)
	switch {
	case errors.Is(err, topology.ErrRemoved):
		reason = piccolov1.ReasonRemoved
	case errors.Is(err, topology.ErrIdentityInUse):
		reason = piccolov1.ReasonIdentityInUse
	case errors.Is(err, topology.ErrUnknownNode):
		reason = piccolov1.ReasonUnknownNode
	}
	detailed, detailErr := s.WithDetails(&errdetails.ErrorInfo{
		Reason:   reason,
		Domain:   "piccolo",
		Metadata: map[string]string{"hint": e.Hint},
	})
	if detailErr != nil {
		return s.Err()
	}
	return detailed.Err()
}

// masters serves the other masters.
type masters struct {
	piccolov1.UnimplementedMasterServiceServer
	service *api.Service
}

func (s *masters) FollowPresence(
	_ *piccolov1.FollowPresenceRequest,
	stream grpc.ServerStreamingServer[piccolov1.Presence],
) error {
	ctx := stream.Context()
	send := func(p workload.Presence) error { return stream.Send(piccolov1.FromPresence(p)) }
	return s.service.FollowPresence(ctx, principal(ctx), send)
}

func (s *masters) Inquire(ctx context.Context, x *piccolov1.Inquiry) (*piccolov1.StatsAnswer, error) {
	a, err := s.service.Inquire(ctx, principal(ctx), workload.Inquiry{Node: x.GetNodeId(), Stats: x.GetStats()})
	return piccolov1.FromStatsAnswer(a), err
}

func (s *masters) FetchSecrets(ctx context.Context, _ *piccolov1.FetchSecretsRequest) (*piccolov1.Secrets, error) {
	secrets, err := s.service.FetchSecrets(ctx, principal(ctx))
	return &piccolov1.Secrets{CaKey: secrets.CAKey, StoreKey: secrets.StoreKey}, err
}

func (s *masters) TakeSeat(ctx context.Context, x *piccolov1.TakeSeatRequest) (*piccolov1.TakeSeatResponse, error) {
	peers, err := s.service.TakeSeat(ctx, principal(ctx), x.GetPeerAddress(), x.GetLost())
	return &piccolov1.TakeSeatResponse{PeerAddresses: peers}, err
}

func (s *masters) Stand(ctx context.Context, x *piccolov1.Standing) (*piccolov1.Standing, error) {
	mine, err := s.service.Stand(ctx, principal(ctx), x.ToStanding())
	return piccolov1.FromStanding(mine), err
}

// Stream carries a stream that was requested from a node, until the requester closes it.
func (s *server) Stream(calls grpc.BidiStreamingServer[piccolov1.StreamPiece, piccolov1.StreamPiece]) error {
	ctx := calls.Context()
	who := caller(ctx)
	w, opening, err := receiveOpening(calls)
	if err != nil {
		return err
	}
	defer w.close()
	if err := s.service.AcceptStream(ctx, who, opening.GetNodeId(), opening.GetId(), w); err != nil {
		return err
	}
	select {
	case <-w.over:
	case <-ctx.Done():
	}
	return nil
}

// Stream opens a stream to an attached node on behalf of another master.
func (s *masters) Stream(calls grpc.BidiStreamingServer[piccolov1.StreamPiece, piccolov1.StreamPiece]) error {
	ctx := calls.Context()
	who := principal(ctx)
	w, opening, err := receiveOpening(calls)
	if err != nil {
		return err
	}
	defer w.close()
	node, err := s.service.RelayStream(ctx, who, opening.GetNodeId(), opening.GetRequest().ToStreamRequest())
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = node.Close() })()
	if err := stream.Relay(node, w, nil); err != nil {
		return api.LostStream("relay a stream", err)
	}
	return nil
}

// receiveOpening receives the first piece of a stream, waiting at most helloTimeout.
func receiveOpening(
	calls grpc.BidiStreamingServer[piccolov1.StreamPiece, piccolov1.StreamPiece],
) (*wire, *piccolov1.StreamOpening, error) {
	w := &wire{calls: calls, in: make(chan received), over: make(chan struct{})}
	go w.run() // exits when the call ends
	select {
	case r := <-w.in:
		if r.err != nil || r.piece.GetOpening() != nil {
			return w, r.piece.GetOpening(), r.err
		}
		w.close()
		return nil, nil, api.Invalidf("open a stream: the first message must identify the stream")
	case <-time.After(helloTimeout):
		w.close()
		return nil, nil, api.Invalidf("open a stream: no message received within %s", helloTimeout)
	}
}

type received struct {
	piece *piccolov1.StreamPiece
	err   error
}

// wire is the server side of a streaming call. The call ends only when its handler returns, and the handler waits for
// Close.
type wire struct {
	calls grpc.BidiStreamingServer[piccolov1.StreamPiece, piccolov1.StreamPiece]
	in    chan received
	once  sync.Once
	over  chan struct{}
}

func (w *wire) run() {
	for {
		p, err := w.calls.Recv()
		select {
		case w.in <- received{p, err}:
		case <-w.over:
			return
		}
		if err != nil {
			return
		}
	}
}

func (w *wire) close() { w.once.Do(func() { close(w.over) }) }

func (w *wire) Close() error {
	w.close()
	return nil
}

func (w *wire) Send(p streamproto.Piece) error {
	select {
	case <-w.over:
		return io.ErrClosedPipe
	default:
		return w.calls.Send(piccolov1.FromPiece(p))
	}
}

func (w *wire) Receive() (streamproto.Piece, error) {
	select {
	case r := <-w.in:
		if r.err != nil {
			return streamproto.Piece{}, r.err
		}
		return r.piece.ToPiece(), nil
	case <-w.over:
		return streamproto.Piece{}, io.EOF
	}
}
