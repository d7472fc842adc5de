package api

import (
	"context"
	"crypto/tls"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// SignOfLife is how long a node's connection may be idle before the master pings it. After a longer silence, the node
// may suspect the connection. Gossip detects a lost master within a second; the ping only checks this connection, and
// costs the master 0.2 KB and a wake-up per node.
const SignOfLife = 4 * time.Second

// Caller identifies a calling node and its connection.
type Caller struct {
	auth.Principal
	// Connection identifies the connection. It is unique among open connections.
	Connection string
}

// Register admits a new or returning node. It is the only operation that needs no credentials, because the registrar
// verifies the token, key and request itself. conn is the request's TLS connection, or nil for the local socket.
func (s *Service) Register(
	ctx context.Context,
	p auth.Principal,
	conn *tls.ConnectionState,
	r workload.Registration,
) (workload.Admission, error) {
	if err := auth.Authorize(p, auth.NodesRegister, auth.Cluster()); err != nil {
		return workload.Admission{}, Classify(err)
	}
	if s.Enrolment == nil {
		return workload.Admission{}, s.notAMaster()
	}
	key := ""
	if len(r.Proof) > 0 && conn != nil {
		var err error
		if key, err = pki.Proven(*conn, r.CSR, r.Proof); err != nil {
			return workload.Admission{}, Classify(fmt.Errorf("register node: %w: %w", auth.ErrDenied, err))
		}
	}
	a, err := s.Enrolment.Register(ctx, key, r)
	return a, classified(err)
}

// Renew signs a new certificate for the caller's own key.
func (s *Service) Renew(ctx context.Context, c Caller, csr []byte) (certificate, ca []byte, err error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, c.ID); err != nil {
		return nil, nil, err
	}
	certificate, ca, err = s.Enrolment.Renew(ctx, c.Connection, c.ID, csr)
	return certificate, ca, classified(err)
}

// LeaveCluster removes the calling node from the cluster.
func (s *Service) LeaveCluster(ctx context.Context, c Caller, node string) (err error) {
	ctx, record := s.audit(ctx, c.Principal, auth.SelfWrite, "leave", node)
	defer record(&err)
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, node); err != nil {
		return err
	}
	return classified(s.Enrolment.Leave(ctx, c.Connection, node))
}

// Attach keeps a node's session open; see Sessions.
func (s *Service) Attach(
	ctx context.Context,
	c Caller,
	h workload.Hello,
	send func(workload.Notice) error,
	receive func() (workload.Answer, error),
) error {
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, h.Node); err != nil {
		return err
	}
	return classified(s.Sessions.Attach(ctx, c.Connection, h, send, receive))
}

// Heartbeat handles a node's heartbeat.
func (s *Service) Heartbeat(ctx context.Context, c Caller, h workload.Heartbeat) (workload.HeartbeatReply, error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, h.Node); err != nil {
		return workload.HeartbeatReply{}, err
	}
	reply, err := s.Sessions.Heartbeat(ctx, c.Connection, h)
	return reply, classified(err)
}

// Report handles a node's status report.
func (s *Service) Report(ctx context.Context, c Caller, r workload.Report) error {
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, r.Node); err != nil {
		return err
	}
	return classified(s.Sessions.Report(ctx, c.Connection, r))
}

// History receives a node's events; see Sessions.
func (s *Service) History(ctx context.Context, c Caller, h workload.History) (workload.HistoryReply, error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfWrite, h.Node); err != nil {
		return workload.HistoryReply{}, err
	}
	reply, err := s.Sessions.History(ctx, c.Connection, h)
	return reply, classified(err)
}

// Plan returns a node's latest plan; see Sessions.
func (s *Service) Plan(
	ctx context.Context,
	c Caller,
	node string,
	applied int64,
	applyError string,
) (*workload.Plan, error) {
	if err := s.authorizeSelf(c.Principal, auth.SelfRead, node); err != nil {
		return nil, err
	}
	plan, err := s.Sessions.NextPlan(ctx, c.Connection, node, applied, applyError)
	return plan, classified(err)
}

// authorizeSelf authorizes a node to act on its own resources. It fails unless this node is a master.
func (s *Service) authorizeSelf(p auth.Principal, action auth.Action, node string) error {
	if err := auth.Authorize(p, action, auth.OwnedBy(node)); err != nil {
		return Classify(err)
	}
	if s.Enrolment == nil || s.Sessions == nil {
		return s.notAMaster()
	}
	return nil
}
