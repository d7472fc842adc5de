package featuretest

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// This file replaces what the daemon provides.

// The nodes advertise these addresses, but do not listen on them.
const (
	ip                  = "127.0.0.1"
	gossipPort, apiPort = 7946, 7443
	address             = "127.0.0.1:7443"
)

const arch = "amd64"

type knowledge struct {
	*master.Master
	asOf time.Time
}

func (k knowledge) Instances(app string) []workload.InstanceStatus { return k.Apps().Instances(app) }
func (k knowledge) AsOf() *time.Time                               { return &k.asOf }

type self struct {
	node *Node
	role topology.Role
}

func (s self) Status() api.SelfStatus {
	return api.SelfStatus{ID: s.node.ID, Name: s.node.Name, Role: s.role, Mode: "Online", Attached: true}
}

func (s self) Leave(context.Context) error {
	s.node.Left.Store(true)
	return nil
}

// mesh reaches every node that the test has not lost.
type mesh struct{ lost sync.Map }

func (m *mesh) Lives(id string) bool {
	_, lost := m.lost.Load(id)
	return !lost
}

func (m *mesh) Reach(_ context.Context, id string, _ netip.AddrPort) error {
	if !m.Lives(id) {
		return gossip.ErrRefused
	}
	return nil
}

func (m *mesh) PingOnce(ctx context.Context, id string, at netip.AddrPort) error {
	return m.Reach(ctx, id, at)
}
func (*mesh) Links() []gossip.Link          { return nil }
func (*mesh) Profile(string) gossip.Profile { return gossip.ProfileLAN }
