package boardcmd

import (
	"context"
	"net"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/topology"
)

// probeTimeout limits the check whether a master is reachable at an address.
const probeTimeout = 5 * time.Second

// loginThrough makes the cluster of m the current context, reusing an existing login if possible.
func (a *Commands) loginThrough(ctx context.Context, cluster string, m *provision.Master) (*kit.ContextLine, error) {
	cs, err := a.ReadContexts()
	if err != nil {
		return nil, err
	}
	nodes, err := m.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(nodes, func(n topology.Node) bool { return n.ID == m.Node })
	if i < 0 {
		return nil, api.Conflictf("the master at %s was removed from its cluster", m.Host)
	}
	port := strconv.Itoa(nodes[i].APIPort)
	// Also try the SSH host, because a cloud machine's public address differs from its local one.
	servers := []string{"https://" + net.JoinHostPort(nodes[i].IP, port), "https://" + net.JoinHostPort(m.Host, port)}
	s, known := cs.OfCluster(m.Fingerprint)
	if known {
		servers = slices.Insert(servers, 0, s.Server)
	}
	servers = slices.Compact(servers)
	var unreached error
	if known {
		s.Server, unreached = a.firstReachable(ctx, servers, s.Token)
	}
	if !known || unreached != nil && kit.Classify(unreached).Kind == api.KindUnauthenticated {
		if s.Token, err = m.CreateAdminToken(ctx); err != nil {
			return nil, err
		}
		s.Server, unreached = a.firstReachable(ctx, servers, s.Token)
	}
	s.Cluster = cluster
	s.Masters = kit.OtherMasters(nodes, s.Server)
	if !known {
		s.Name = kit.FreeName(cs, s)
	}
	cs.Put(s)
	cs.Current = s.Name
	if err := a.WriteContexts(cs); err != nil {
		return nil, err
	}
	if unreached != nil {
		a.Notef("Warning: this machine can reach the master over SSH but not at %s. "+
			"Open that port, or forward it (ssh -N -L %s:localhost:%[2]s BOARD) "+
			"and add --server https://localhost:%[2]s to commands.", s.Server, port)
	}
	return &kit.ContextLine{Name: s.Name, Server: s.Server, Cluster: s.Cluster, Current: true}, nil
}

// firstReachable returns the first server that is a master of the token's cluster. If there is none, it returns
// servers[0] and an error.
func (a *Commands) firstReachable(ctx context.Context, servers []string, token string) (server string, err error) {
	for _, server := range servers {
		if err = a.probe(ctx, server, token); err == nil || kit.Classify(err).Kind == api.KindUnauthenticated {
			return server, err
		}
	}
	return servers[0], err
}

func (a *Commands) probe(ctx context.Context, server, token string) error {
	conn, err := a.DialServer(server, token)
	if err != nil {
		return err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err = conn.Stale().Status(ctx)
	return err
}
