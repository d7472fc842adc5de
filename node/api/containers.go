package api

import (
	"context"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// ContainersQuery selects what to report about containers.
type ContainersQuery struct {
	// Stats also fetches CPU and memory usage from the nodes.
	Stats bool `query:"stats"`
}

// NodeContainersQuery is a ContainersQuery for one node.
type NodeContainersQuery struct {
	// Node is a node ID or name.
	Node string `path:"id"`
	ContainersQuery
}

// ListContainers lists the containers, sorted by node and name.
var ListContainers = op.Op[ContainersQuery, []workload.Container]{
	ID: "listContainers", Route: "GET /api/v1/containers", Summary: "list the containers of all nodes",
	Needs: auth.ContainersRead, On: op.Filtered[ContainersQuery], ServedBy: op.AnyNode,
}

func (s *Service) listContainers(
	ctx context.Context,
	p auth.Principal,
	q ContainersQuery,
) ([]workload.Container, error) {
	return s.containers(ctx, p, "", q), nil
}

// ListNodeContainers lists a node's containers, sorted by name.
var ListNodeContainers = op.Op[NodeContainersQuery, []workload.Container]{
	ID:       "listNodeContainers",
	Route:    "GET /api/v1/nodes/{id}/containers",
	Summary:  "list the containers of a node",
	Needs:    auth.ContainersRead,
	On:       op.Filtered[NodeContainersQuery],
	ServedBy: op.AnyNode,
	Flags:    op.OwnNode | op.NoWait,
}

func (s *Service) listNodeContainers(
	ctx context.Context,
	p auth.Principal,
	q NodeContainersQuery,
) ([]workload.Container, error) {
	n, err := s.findFresh(ctx, q.Node)
	if denied := auth.Authorize(p, auth.ContainersRead, auth.Resource{Owner: n.ID, Filtered: true}); denied != nil {
		return nil, denied // do not reveal which names exist
	}
	if err != nil {
		return nil, err
	}
	return s.containers(ctx, p, n.ID, q.ContainersQuery), nil
}

func (s *Service) containers(
	ctx context.Context,
	p auth.Principal,
	node string,
	q ContainersQuery,
) []workload.Container {
	list := visible(p, s.Knowledge.Containers(node), seeContainer)
	lean.SortFunc(list, func(a, b workload.Container) int {
		return strings.Compare(a.NodeName+"\x00"+a.Name, b.NodeName+"\x00"+b.Name)
	})
	if q.Stats {
		s.addStats(ctx, list)
	}
	return list
}

// addStats queries the containers' nodes concurrently. If a node times out, its containers get no stats.
func (s *Service) addStats(ctx context.Context, list []workload.Container) {
	if s.Figures == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	nodes := map[string]bool{}
	for _, c := range list {
		nodes[c.Node] = true
	}
	var queries sync.WaitGroup
	for id := range nodes {
		queries.Go(func() {
			stats, err := s.Figures.ContainerStats(ctx, id)
			if err != nil {
				s.Logger.Info("cannot fetch container stats", "node", id, "error", err)
			}
			for i := range list { // each goroutine writes only to its node's containers
				if st, ok := stats[list[i].ID]; ok && list[i].Node == id {
					list[i].Stats = &st
				}
			}
		})
	}
	queries.Wait()
}

func (s *Service) serveContainers() {
	op.Handle(s.Router, ListContainers, s.listContainers)
	op.Handle(s.Router, ListNodeContainers, s.listNodeContainers)
}
