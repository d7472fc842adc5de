package daemon

import (
	"context"
	"net"
	"net/http"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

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
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return pki.Dial(ctx, address, config)
		},
	}
	viaLong := via.Clone()
	viaLong.ResponseHeaderTimeout = 0 // the request ends if the leader changes
	return func() (rest.Leader, error) {
		changed := d.member.LeaderChanged()
		leader := d.member.Leader()
		if leader.Self {
			return rest.Leader{}, nil
		}
		nodes := d.master.Nodes()
		i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == leader.Name })
		if i < 0 {
			return rest.Leader{}, &api.Error{
				Kind:       api.KindUnavailable,
				NotStarted: true,
				Err:        op.ErrInterrupted,
				Message:    "the cluster has no leader",
				Hint:       "try again in a moment, or run `piccolo status` for details",
			}
		}
		address := workload.HostPort(nodes[i].IP, nodes[i].APIPort)
		return rest.Leader{Address: address, Via: via, ViaLong: viaLong, Changed: changed}, nil
	}, nil
}
