package daemon

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/clusters"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// parents is the client for the masters of a parent cluster.
type parents struct{ d *daemon }

// clock returns a separate clock for validating another cluster's certificates, so that they cannot affect this
// cluster's time.
func (parents) clock() (*pki.Clock, error) { return pki.NewClock(pki.ClockOptions{}) }

func (p parents) Register(ctx context.Context, master string, token auth.Token, r workload.ClusterRegistration) (workload.ClusterAdmission, []byte, error) {
	none := workload.ClusterAdmission{}
	clock, err := p.clock()
	if err != nil {
		return none, nil, err
	}
	config, pinned, err := pki.EnrolTLS(token.Fingerprint, clock)
	if err != nil {
		return none, nil, err
	}
	c, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + master, TLS: config})
	if err != nil {
		return none, nil, err
	}
	defer c.Close()
	a, err := c.RegisterCluster(ctx, r)
	return a, pinned.CAPEM(), err
}

// dial returns a client for a parent master that authenticates with this cluster's credential.
func (p parents) dial(master string, ca []byte, credential auth.Secret) (*client.HTTP, error) {
	clock, err := p.clock()
	if err != nil {
		return nil, err
	}
	authority, err := pki.ParseCACertificate(ca)
	if err != nil {
		return nil, err
	}
	config, err := pki.ClientTLS(pki.ClientOptions{CA: authority, Clock: clock})
	if err != nil {
		return nil, err
	}
	return client.NewHTTP(client.HTTPOptions{Server: "https://" + master, TLS: config, Token: credential})
}

func (p parents) Open(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) (net.Conn, []string, error) {
	c, err := p.dial(master, ca, credential)
	if err != nil {
		return nil, nil, err
	}
	conn, masters, err := c.OpenClusterSession(ctx, id)
	return conn, masters, refused(err)
}

func (p parents) Leave(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) error {
	c, err := p.dial(master, ca, credential)
	if err != nil {
		return err
	}
	defer c.Close()
	return refused(c.EndClusterSession(ctx, id))
}

// refused maps a denial to clusters.ErrRefused, to distinguish a parent that rejects this cluster from an unreachable
// one.
func refused(err error) error {
	if known, ok := errors.AsType[*api.Error](err); ok && known.Kind == api.KindDenied {
		return clusters.ErrRefused
	}
	return err
}

// leaderTimeout is the timeout for the leader's response headers.
const leaderTimeout = 30 * time.Second

// toLeader returns a function that resolves the current leader for request forwarding.
func (d *daemon) toLeader() (func() (rest.Leader, error), error) {
	config, err := pki.ClientTLS(pki.ClientOptions{Source: d.source, Clock: d.clock})
	if err != nil {
		return nil, err
	}
	config.NextProtos = []string{"http/1.1"} // protocol upgrades require HTTP/1.1
	via := &http.Transport{
		IdleConnTimeout: 30 * time.Second, ResponseHeaderTimeout: leaderTimeout,
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) { return pki.Dial(ctx, address, config) },
	}
	return func() (rest.Leader, error) {
		changed, leader := d.member.LeaderChanged(), d.member.Leader()
		if leader.Self {
			return rest.Leader{}, nil
		}
		nodes := d.master.Nodes()
		i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == leader.Name })
		if i < 0 {
			return rest.Leader{}, api.Unavailablef("the cluster has no leader").WithHint("try again in a moment, or run `piccolo status` for details")
		}
		return rest.Leader{Address: workload.HostPort(nodes[i].IP, nodes[i].APIPort), Via: via, Changed: changed}, nil
	}, nil
}

// ownCluster serves requests from the parent cluster.
type ownCluster struct {
	d   *daemon
	api *rest.Handler
}

func (c ownCluster) API(user string) http.Handler { return c.api.AsParent(user) }

func (c ownCluster) Apply(ctx context.Context, parent string, a workload.ClusterApp) error {
	return c.d.service.ApplyFromParent(ctx, auth.Parent(a.By), parent, a)
}
