package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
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
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// keepaliveTime and keepaliveTimeout: a master that does not answer a ping
	// of the connection is given up. gRPC allows no shorter time than 10 s; who
	// watches Silence notices a lost master earlier.
	keepaliveTime    = 10 * time.Second
	keepaliveTimeout = 3 * time.Second
	// window is how many bytes may be on their way. To find that out by itself, gRPC would send a ping after each answer.
	window = 1 << 20
)

// Agent is one connection of a node to one master.
type Agent struct {
	tls  *tls.Conn
	in   *listened
	conn *grpc.ClientConn
	rpc  piccolov1.NodeAgentServiceClient
	// Own is the address of this machine that the connection was made from.
	Own string
	// Master is the certificate that the master showed.
	Master *x509.Certificate
}

// DialAgent connects to the master at address, host:port, with the given TLS
// configuration and within ctx's deadline. Errors are those of pki.Dial.
// The connection is never recreated: when it ends, so does every call.
func DialAgent(ctx context.Context, address string, config *tls.Config) (*Agent, error) {
	conn, err := pki.Dial(ctx, address, config)
	if err != nil {
		return nil, err
	}
	own, _, err := net.SplitHostPort(conn.LocalAddr().String())
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	// The handshake is done, so gRPC is handed the connection as it is, once.
	in := listen(conn)
	only := make(chan net.Conn, 1)
	only <- in
	dial := func(context.Context, string) (net.Conn, error) {
		select {
		case c := <-only:
			return c, nil
		default:
			return nil, errors.New("the connection has ended")
		}
	}
	g, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(dial),
		grpc.WithDisableRetry(),
		grpc.WithIdleTimeout(0),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(16<<20)),
	)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("connect to %s: %w", address, err), conn.Close())
	}
	return &Agent{tls: conn, in: in, conn: g, rpc: piccolov1.NewNodeAgentServiceClient(g), Own: own, Master: conn.ConnectionState().PeerCertificates[0]}, nil
}

// Silence is for how long nothing has come from the master. A living one lets it
// grow little beyond api.SignOfLife.
func (a *Agent) Silence() time.Duration { return time.Since(a.in.last()) }

// Close ends the connection and every call on it.
func (a *Agent) Close() error {
	err := a.conn.Close()
	_ = a.tls.Close() // gRPC has closed it already, unless it never made a call
	return err
}

// Register asks to join, or to come back, as the holder of the identity: it
// adds the request for a certificate and the proof of the key.
func (a *Agent) Register(ctx context.Context, identity *pki.Identity, r workload.Registration) (_ workload.Admission, err error) {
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

// Attach keeps a session open. It calls notice for each message, one at a
// time, and sends what comes from answers, until ctx or the connection ends.
func (a *Agent) Attach(ctx context.Context, h workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := a.rpc.Attach(ctx)
	if err != nil {
		return fromStatus(err)
	}
	if err := stream.Send(&piccolov1.AgentMessage{Message: &piccolov1.AgentMessage_Hello{Hello: piccolov1.FromHello(h)}}); err != nil && !errors.Is(err, io.EOF) {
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

// Heartbeat sends a sign of life.
func (a *Agent) Heartbeat(ctx context.Context, h workload.Heartbeat) (workload.HeartbeatReply, error) {
	x, err := a.rpc.Heartbeat(ctx, piccolov1.FromHeartbeat(h))
	return x.Reply(), fromStatus(err)
}

// Report sends what the node says of itself.
func (a *Agent) Report(ctx context.Context, r workload.Report) error {
	_, err := a.rpc.ReportStatus(ctx, piccolov1.FromReport(r))
	return fromStatus(err)
}

// History hands over what has happened on the node.
func (a *Agent) History(ctx context.Context, h workload.History) (workload.HistoryReply, error) {
	x, err := a.rpc.SendHistory(ctx, piccolov1.FromHistory(h))
	return x.Reply(), fromStatus(err)
}

// Plan confirms what the node obeys and returns a newer plan, or nil.
func (a *Agent) Plan(ctx context.Context, node string, applied int64, applyError string) (*workload.Plan, error) {
	x, err := a.rpc.ReceiveConfig(ctx, &piccolov1.ConfigRequest{NodeId: node, AppliedRevision: applied, ApplyError: applyError})
	if err != nil || x.GetPlan() == nil {
		return nil, fromStatus(err)
	}
	p, err := x.GetPlan().ToPlan()
	return &p, err
}

// File fetches a secret or a config that an instance of the node's plan uses,
// with its version.
func (a *Agent) File(ctx context.Context, node string, kind workload.FileKind, name string) (version string, content []byte, err error) {
	x, err := a.rpc.FetchFile(ctx, &piccolov1.FetchFileRequest{NodeId: node, Kind: string(kind), Name: name})
	return x.GetVersion(), x.GetContent(), fromStatus(err)
}

// Plans fetches the newest plans of other nodes, each sealed to its node, but for
// those that the node has, by their nodes' ids. more: there was no room for all.
func (a *Agent) Plans(ctx context.Context, node string, have map[string]int64) (sealed [][]byte, more bool, err error) {
	x, err := a.rpc.FetchPlans(ctx, &piccolov1.FetchPlansRequest{NodeId: node, Have: have})
	return x.GetLetters(), x.GetMore(), fromStatus(err)
}

// Renew gets a new certificate chain for the caller's own key.
func (a *Agent) Renew(ctx context.Context, csr []byte) (certificate []byte, err error) {
	x, err := a.rpc.RenewCertificate(ctx, &piccolov1.RenewRequest{Csr: csr})
	return x.GetCertificate(), fromStatus(err)
}

// FetchBackup writes the backup that the node was asked to hold to w. That it
// came as a whole is for backup.Check to tell.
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

// Leave takes the calling node out of the cluster.
func (a *Agent) Leave(ctx context.Context, node string) error {
	_, err := a.rpc.Leave(ctx, &piccolov1.LeaveRequest{NodeId: node})
	return fromStatus(err)
}

// fromStatus makes the error of the other side one of package api again. A
// removed node's error wraps topology.ErrRemoved, and a second holder's of an
// identity topology.ErrIdentityInUse.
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
		e.Kind, e.Err = api.KindUnavailable, context.DeadlineExceeded
	case codes.Canceled:
		e.Kind, e.Err = api.KindUnavailable, context.Canceled
	}
	switch e.Kind {
	case api.KindInvalid, api.KindTooLarge, api.KindTooMany:
		e.Err = topology.ErrInvalid // sent again it would be refused again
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

// The calls from here on, but for Stream, are those of one master to another. They
// need the certificate of a master.

// FollowPresence calls take with every node that is attached to the master at
// the other end, and then with every change, until ctx or the connection ends.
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

// Inquire asks a node that is attached to the master at the other end.
func (a *Agent) Inquire(ctx context.Context, q workload.Inquiry) (*workload.StatsAnswer, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).Inquire(ctx, &piccolov1.Inquiry{NodeId: q.Node, Stats: q.Stats})
	return x.ToStatsAnswer(), fromStatus(err)
}

// FetchSecrets gives a new master what every master holds.
func (a *Agent) FetchSecrets(ctx context.Context) (workload.Secrets, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).FetchSecrets(ctx, &piccolov1.FetchSecretsRequest{})
	if err != nil {
		return workload.Secrets{}, fromStatus(err)
	}
	return workload.Secrets{CAKey: x.GetCaKey(), StoreKey: x.GetStoreKey()}, nil
}

// TakeSeat asks for a place among the members of the store, for the caller's
// peer port at this address, and returns the addresses of the others. Only the
// leader can give it. lost: what the caller knew as a member is gone.
func (a *Agent) TakeSeat(ctx context.Context, peerAddress string, lost bool) ([]string, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).TakeSeat(ctx, &piccolov1.TakeSeatRequest{PeerAddress: peerAddress, Lost: lost})
	return x.GetPeerAddresses(), fromStatus(err)
}

// Stand tells the master at the other end how this one stands, and returns how
// that one does.
func (a *Agent) Stand(ctx context.Context, mine workload.Standing) (workload.Standing, error) {
	x, err := piccolov1.NewMasterServiceClient(a.conn).Stand(ctx, piccolov1.FromStanding(mine))
	return x.ToStanding(), fromStatus(err)
}

// Stream opens the stream that the master asked the node for. It lives until ctx
// ends or the wire is closed.
func (a *Agent) Stream(ctx context.Context, node string, id uint64) (workload.Wire, error) {
	return opened(ctx, a.rpc.Stream, &piccolov1.StreamOpening{NodeId: node, Id: id})
}

// RelayStream opens a stream to a node that is attached to the master at the
// other end. It lives until ctx ends or the wire is closed. What that master
// refuses the first Receive tells.
func (a *Agent) RelayStream(ctx context.Context, node string, r workload.StreamRequest) (workload.Wire, error) {
	return opened(ctx, piccolov1.NewMasterServiceClient(a.conn).Stream, &piccolov1.StreamOpening{NodeId: node, Request: piccolov1.FromStreamRequest(r)})
}

type pieces = grpc.BidiStreamingClient[piccolov1.StreamPiece, piccolov1.StreamPiece]

func opened(ctx context.Context, call func(context.Context, ...grpc.CallOption) (pieces, error), opening *piccolov1.StreamOpening) (workload.Wire, error) {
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

// wire is the client's end of a call.
type wire struct {
	calls  pieces
	cancel context.CancelFunc
}

func (w *wire) Send(p workload.Piece) error { return fromStatus(w.calls.Send(piccolov1.FromPiece(p))) }

func (w *wire) Receive() (workload.Piece, error) {
	p, err := w.calls.Recv()
	if errors.Is(err, io.EOF) {
		return workload.Piece{}, io.EOF
	}
	if err != nil {
		return workload.Piece{}, fromStatus(err)
	}
	return p.ToPiece(), nil
}

func (w *wire) Close() error {
	w.cancel()
	return nil
}

// listened is a connection that knows when something came over it last.
type listened struct {
	net.Conn
	began time.Time
	after atomic.Int64 // nanoseconds since began
}

func listen(c net.Conn) *listened { return &listened{Conn: c, began: time.Now()} }

func (l *listened) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p)
	if n > 0 {
		l.after.Store(int64(time.Since(l.began)))
	}
	return n, err
}

// last is when something came; the beginning before that.
func (l *listened) last() time.Time { return l.began.Add(time.Duration(l.after.Load())) }
