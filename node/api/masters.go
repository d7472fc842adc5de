package api

import (
	"context"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// Masters serves requests from other masters. It is available only on masters. The master argument is the caller's node
// ID.
type Masters interface {
	// FollowPresence sends the presence of every attached node and then every change, until ctx is done or send fails.
	FollowPresence(ctx context.Context, master string, send func(workload.Presence) error) error
	// Inquire queries a node that is attached to this master. The result is nil unless Inquiry.Stats is set.
	Inquire(ctx context.Context, master string, q workload.Inquiry) (*workload.StatsAnswer, error)
	Secrets(ctx context.Context, master string) (workload.Secrets, error)
	// TakeSeat adds the caller as a member of the store and returns the peer addresses of the other members. lost means
	// that the caller was a member but has lost its data.
	TakeSeat(ctx context.Context, master, peerAddress string, lost bool) ([]string, error)
	// ExchangeStatus receives the caller's status and returns this master's.
	ExchangeStatus(ctx context.Context, master string, theirs workload.Standing) (workload.Standing, error)
}

// authorizeMaster checks that both the caller and this node are masters.
func (s *Service) authorizeMaster(p auth.Principal) error {
	if err := auth.Authorize(p, auth.MastersTalk, auth.Cluster()); err != nil {
		return Classify(err)
	}
	if s.Masters == nil {
		return s.notAMaster()
	}
	return nil
}

// FollowPresence serves Masters.FollowPresence to another master.
func (s *Service) FollowPresence(ctx context.Context, p auth.Principal, send func(workload.Presence) error) error {
	if err := s.authorizeMaster(p); err != nil {
		return err
	}
	return classified(s.Masters.FollowPresence(ctx, p.ID, send))
}

// Inquire serves Masters.Inquire to another master.
func (s *Service) Inquire(ctx context.Context, p auth.Principal, q workload.Inquiry) (*workload.StatsAnswer, error) {
	if err := s.authorizeMaster(p); err != nil {
		return nil, err
	}
	a, err := s.Masters.Inquire(ctx, p.ID, q)
	return a, classified(err)
}

// FetchSecrets serves Masters.Secrets to another master. The call is audited.
func (s *Service) FetchSecrets(ctx context.Context, p auth.Principal) (out workload.Secrets, err error) {
	ctx, record := s.audit(ctx, p, auth.MastersTalk, "fetch", "secrets")
	defer record(&err)
	if err := s.authorizeMaster(p); err != nil {
		return out, err
	}
	out, err = s.Masters.Secrets(ctx, p.ID)
	return out, classified(err)
}

// TakeSeat serves Masters.TakeSeat to another master. The call is audited.
func (s *Service) TakeSeat(
	ctx context.Context,
	p auth.Principal,
	peerAddress string,
	lost bool,
) (peers []string, err error) {
	ctx, record := s.audit(ctx, p, auth.MastersTalk, "take a seat", peerAddress)
	defer record(&err)
	if err := s.authorizeMaster(p); err != nil {
		return nil, err
	}
	peers, err = s.Masters.TakeSeat(ctx, p.ID, peerAddress, lost)
	return peers, classified(err)
}

// Stand serves Masters.ExchangeStatus to another master.
func (s *Service) Stand(ctx context.Context, p auth.Principal, theirs workload.Standing) (workload.Standing, error) {
	if err := s.authorizeMaster(p); err != nil {
		return workload.Standing{}, err
	}
	mine, err := s.Masters.ExchangeStatus(ctx, p.ID, theirs)
	return mine, classified(err)
}
