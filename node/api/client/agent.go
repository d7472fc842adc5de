package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/internal/codec"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
)

const (
	// keepaliveTime and keepaliveTimeout close the connection if the master does not answer a ping. gRPC's minimum
	// interval is 10s; polling Silence detects a lost master sooner.
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 3 * time.Second
	// window is the fixed flow-control window, in bytes. With a dynamic window, gRPC would send a ping after each
	// response.
	window = 1 << 20
)

// Agent is a connection from a node to a master.
type Agent struct {
	tls  *tls.Conn
	in   *timedConn
	conn *grpc.ClientConn
	rpc  piccolov1.NodeAgentServiceClient
	// Own is the local address of the connection.
	Own string
	// Master is the certificate that the master presented.
	Master *x509.Certificate
}

// DialAgent connects to the master at address (host:port) within the deadline of ctx. It returns the errors of
// pki.Dial. The Agent never reconnects: once the connection is lost, all calls fail.
func DialAgent(ctx context.Context, address string, config *tls.Config) (*Agent, error) {
	conn, err := pki.Dial(ctx, address, config)
	if err != nil {
		return nil, err
	}
	own, _, err := net.SplitHostPort(conn.LocalAddr().String())
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	// The TLS handshake is already done, so give gRPC this connection exactly once.
	in := &timedConn{Conn: conn, began: time.Now()}
	only := make(chan net.Conn, 1)
	only <- in
	dial := func(context.Context, string) (net.Conn, error) {
		select {
		case c := <-only:
			return c, nil
		default:
			return nil, errors.New("the connection is closed")
		}
	}
	g, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dial),
		grpc.WithDisableRetry(),
		grpc.WithIdleTimeout(0),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: keepaliveTime,
			// gRPC compares wall-clock times, so it overlooks all responses after the clock is set back. It only sends
			// the pings, and timedConn enforces the timeout.
			Timeout:             math.MaxInt64,
			PermitWithoutStream: true,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20), grpc.ForceCodecV2(codec.New())),
	)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("connect to %s: %w", address, err), conn.Close())
	}
	return &Agent{
		tls:    conn,
		in:     in,
		conn:   g,
		rpc:    piccolov1.NewNodeAgentServiceClient(g),
		Own:    own,
		Master: conn.ConnectionState().PeerCertificates[0],
	}, nil
}

// Silence returns the time since data was last received from the master. With a healthy master it barely exceeds
// api.SignOfLife.
func (a *Agent) Silence() time.Duration {
	return time.Since(a.in.began) - time.Duration(a.in.after.Load())
}

// Close closes the connection and cancels all calls.
func (a *Agent) Close() error {
	err := a.conn.Close()
	_ = a.tls.Close() // already closed by gRPC, unless no call was made
	return err
}

// Register joins or rejoins the cluster as identity. It adds the certificate request and the key proof to r.
func (a *Agent) Register(
	ctx context.Context,
	identity *pki.Identity,
	r workload.Registration,
) (_ workload.Admission, err error) {
	if r.CSR, err = identity.CSR(); err != nil {
		return workload.Admission{}, err
	}
	if r.Proof, err = identity.Prove(a.tls.ConnectionState()); err != nil {
		return workload.Admission{}, err
	}
	x, err := a.rpc.RegisterNode(ctx, piccolov1.FromRegistration(r))
	if err != nil {
		return workload.Admission{}, fromStatus(err)
	}
	return x.Admission()
}

// Attach runs a session until ctx is canceled or the connection is lost. It calls notice sequentially for each received
// message, and sends each value from answers.
func (a *Agent) Attach(
	ctx context.Context,
	h workload.Hello,
	notice func(workload.Notice),
	answers <-chan workload.Answer,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := a.rpc.Attach(ctx)
	if err != nil {
		return fromStatus(err)
	}
	hello := &piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: piccolov1.FromHello(h)}}
	if err := stream.Send(hello); err != nil && !errors.Is(err, io.EOF) {
		return fromStatus(err)
	}
	sent := make(chan error, 1)
	go func() {
		for {
			select {
			case answer := <-answers:
				if err := stream.Send(piccolov1.FromAnswer(answer)); err != nil {
					sent <- err
					return
				}
			case <-ctx.Done():
				sent <- ctx.Err()
				return
			}
		}
	}()
	for {
		m, err := stream.Recv()
		if err != nil {
			cancel()
			<-sent
			return fromStatus(err)
		}
		notice(m.Notice())
	}
}

// Heartbeat sends a heartbeat.
func (a *Agent) Heartbeat(ctx context.Context, h workload.Heartbeat) (workload.HeartbeatReply, error) {
	x, err := a.rpc.Heartbeat(ctx, piccolov1.FromHeartbeat(h))
	return x.Reply(), fromStatus(err)
}

// Report sends the node's status report.
func (a *Agent) Report(ctx context.Context, r workload.Report) error {
	_, err := a.rpc.ReportStatus(ctx, piccolov1.FromReport(r))
	return fromStatus(err)
}

// History uploads the node's event history.
func (a *Agent) History(ctx context.Context, h workload.History) (workload.HistoryReply, error) {
	x, err := a.rpc.SendHistory(ctx, piccolov1.FromHistory(h))
	return x.Reply(), fromStatus(err)
}

// Plan reports the applied plan revision and returns a newer plan, or nil if there is none.
func (a *Agent) Plan(ctx context.Context, node string, applied int64, applyError string) (*workload.Plan, error) {
	x, err := a.rpc.ReceiveConfig(ctx, &piccolov1.ConfigRequest{
		NodeId:          node,
		AppliedRevision: applied,
		ApplyError:      applyError,
		Format:          topology.Format,
	})
	if err != nil || x.GetPlan() == nil {
		return nil, fromStatus(err)
	}
	p, err := x.GetPlan().ToPlan()
	return &p, err
}

// File returns the version and content of a secret or config used by an instance in the node's plan.
func (a *Agent) File(
	ctx context.Context,
	node string,
	kind workload.FileKind,
	name string,
) (version string, content []byte, err error) {
	x, err := a.rpc.FetchFile(ctx, &piccolov1.FetchFileRequest{NodeId: node, Kind: string(kind), Name: name})
	return x.GetVersion(), x.GetContent(), fromStatus(err)
}

// Plans fetches the latest plans of other nodes, each encrypted for its node. It skips the revisions in have, which is
// keyed by node ID. more is true if not all plans fit in the response.
func (a *Agent) Plans(ctx context.Context, node string, have map[string]int64) (sealed [][]byte, more bool, err error) {
	x, err := a.rpc.FetchPlans(ctx, &piccolov1.FetchPlansRequest{NodeId: node, Have: have})
	return x.GetLetters(), x.GetMore(), fromStatus(err)
}

// Renew requests a new certificate chain for the caller's key.
func (a *Agent) Renew(ctx context.Context, csr []byte) (certificate []byte, err error) {
	x, err := a.rpc.RenewCertificate(ctx, &piccolov1.RenewRequest{Csr: csr})
	return x.GetCertificate(), fromStatus(err)
}

// FetchBackup downloads the backup that the node was asked to store and writes it to w. Use clusterbackup.Check to verify that
// it is complete.
func (a *Agent) FetchBackup(ctx context.Context, node string, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := a.rpc.FetchBackup(ctx, &piccolov1.FetchBackupRequest{NodeId: node})
	if err != nil {
		return fromStatus(err)
	}
	for {
		piece, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return fromStatus(err)
		}
		if _, err := w.Write(piece.GetData()); err != nil {
			return err
		}
	}
}

// Leave removes the calling node from the cluster.
func (a *Agent) Leave(ctx context.Context, node string) error {
	_, err := a.rpc.Leave(ctx, &piccolov1.LeaveRequest{NodeId: node})
	return fromStatus(err)
}

// fromStatus converts a gRPC status to an *api.Error. The error wraps topology.ErrRemoved if the node was removed, and
// topology.ErrIdentityInUse if another machine uses its identity.
func fromStatus(err error) error {
	if err == nil {
		return nil
	}
	s, ok := status.FromError(err)
	if !ok {
		return err
	}
	e := &api.Error{Kind: api.KindInternal, Message: s.Message(), Err: err}
	for _, c := range api.Kinds() {
		if c.GRPC == uint32(s.Code()) {
			e.Kind = c.Kind
		}
	}
	switch s.Code() {
	case codes.DeadlineExceeded:
		e.Kind = api.KindUnavailable
		e.Err = context.DeadlineExceeded
	case codes.Canceled:
		e.Kind = api.KindUnavailable
		e.Err = context.Canceled
	}
	switch e.Kind {
	case api.KindInvalid, api.KindTooLarge, api.KindTooMany:
		e.Err = topology.ErrInvalid // retrying would not help
	}
	for _, d := range s.Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			e.Hint = info.GetMetadata()["hint"]
			switch info.GetReason() {
			case piccolov1.ReasonRemoved:
				e.Err = topology.ErrRemoved
			case piccolov1.ReasonIdentityInUse:
				e.Err = topology.ErrIdentityInUse
			case piccolov1.ReasonUnknownNode:
				e.Err = topology.ErrUnknownNode
			}
		}
	}
	return e
}

// The following calls, except Stream, are between masters and require a master certificate.

// FollowPresence calls take for every node attached to the remote master, and then for every change, until ctx is
// canceled or the connection is lost.
func (a *Agent) FollowPresence(ctx context.Context, take func(workload.Presence)) error {
	stream, err := piccolov1.NewMasterServiceClient(a.conn).FollowPresence(ctx, &piccolov1.FollowPresenceRequest{})
	if err != nil {
		return fromStatus(err)
	}
	for {
		x, err := stream.Recv()
		if err != nil {
			return fromStatus(err)
		}
		take(x.ToPresence())
	}
}

// Inquire queries a node that is attached to the remote master.
func (a *Agent) Inquire(ctx context.Context, q workload.Inquiry) (*workload.StatsAnswer, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).Inquire(ctx, &piccolov1.Inquiry{NodeId: q.Node, Stats: q.Stats})
	return x.ToStatsAnswer(), fromStatus(err)
}

// FetchSecrets fetches the keys shared by all masters, for a new master.
func (a *Agent) FetchSecrets(ctx context.Context) (workload.Secrets, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).FetchSecrets(ctx, &piccolov1.FetchSecretsRequest{})
	if err != nil {
		return workload.Secrets{}, fromStatus(err)
	}
	return workload.Secrets{CAKey: x.GetCaKey(), StoreKey: x.GetStoreKey()}, nil
}

// TakeSeat requests store membership for the caller at peerAddress and returns the peer addresses of the other members.
// Only the leader can grant it. lost means that the caller has lost its data from an earlier membership.
func (a *Agent) TakeSeat(ctx context.Context, peerAddress string, lost bool) ([]string, error) {
	request := &piccolov1.TakeSeatRequest{PeerAddress: peerAddress, Lost: lost}
	x, err := piccolov1.NewMasterServiceClient(a.conn).TakeSeat(ctx, request)
	return x.GetPeerAddresses(), fromStatus(err)
}

// Stand sends this master's state to the remote master and returns the remote master's state.
func (a *Agent) Stand(ctx context.Context, mine workload.Standing) (workload.Standing, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).Stand(ctx, piccolov1.FromStanding(mine))
	return x.ToStanding(), fromStatus(err)
}

// Stream opens the stream that the master requested from the node. It stays open until ctx is canceled or the wire is
// closed.
func (a *Agent) Stream(ctx context.Context, node string, id uint64) (streamproto.Wire, error) {
	return openWire(ctx, a.rpc.Stream, &piccolov1.StreamOpening{NodeId: node, Id: id})
}

// RelayStream opens a stream to a node that is attached to the remote master. It stays open until ctx is canceled or
// the wire is closed. If the master rejects the request, the first Receive returns the error.
func (a *Agent) RelayStream(ctx context.Context, node string, r streamproto.StreamRequest) (streamproto.Wire, error) {
	opening := &piccolov1.StreamOpening{NodeId: node, Request: piccolov1.FromStreamRequest(r)}
	return openWire(ctx, piccolov1.NewMasterServiceClient(a.conn).Stream, opening)
}

type pieces = grpc.BidiStreamingClient[piccolov1.StreamPiece, piccolov1.StreamPiece]

func openWire(
	ctx context.Context,
	call func(context.Context, ...grpc.CallOption) (pieces, error),
	opening *piccolov1.StreamOpening,
) (streamproto.Wire, error) {
	ctx, cancel := context.WithCancel(ctx)
	calls, err := call(ctx)
	if err != nil {
		cancel()
		return nil, fromStatus(err)
	}
	if err := calls.Send(&piccolov1.StreamPiece{Opening: opening}); err != nil && !errors.Is(err, io.EOF) {
		cancel()
		return nil, fromStatus(err)
	}
	return &wire{calls: calls, cancel: cancel}, nil
}

// wire is the client side of a gRPC stream.
type wire struct {
	calls  pieces
	cancel context.CancelFunc
}

func (w *wire) Send(p streamproto.Piece) error {
	return fromStatus(w.calls.Send(piccolov1.FromPiece(p)))
}

func (w *wire) Receive() (streamproto.Piece, error) {
	p, err := w.calls.Recv()
	if errors.Is(err, io.EOF) {
		return streamproto.Piece{}, io.EOF
	}
	if err != nil {
		return streamproto.Piece{}, fromStatus(err)
	}
	return p.ToPiece(), nil
}

func (w *wire) Close() error {
	w.cancel()
	return nil
}

// timedConn is a connection that records the time of its last successful read, and fails if the peer is silent
// despite a ping.
type timedConn struct {
	net.Conn
	began time.Time
	after atomic.Int64 // nanoseconds since began
}

func (l *timedConn) Read(p []byte) (int, error) {
	if err := l.SetReadDeadline(time.Now().Add(keepaliveTime + keepaliveTimeout)); err != nil {
		return 0, err
	}
	n, err := l.Conn.Read(p)
	if n > 0 {
		l.after.Store(int64(time.Since(l.began)))
	}
	return n, err
}
