package rpc

import (
	"context"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/piccolov1"
)

// topologyServer serves people's programs.
type topologyServer struct {
	piccolov1.UnimplementedTopologyServiceServer
	service *api.Service
}

func (s *topologyServer) GetTopology(ctx context.Context, _ *piccolov1.GetTopologyRequest) (*piccolov1.ClusterTopology, error) {
	t, err := s.service.Topology(ctx, principal(ctx))
	return piccolov1.FromTopology(t), err
}

func (s *topologyServer) UpdateTopology(ctx context.Context, x *piccolov1.UpdateTopologyRequest) (*piccolov1.ClusterTopology, error) {
	if x.GetTopology().GetConfig() == nil {
		return nil, api.Invalidf("change topology: config is missing").WithHint("send what GetTopology returns, with your changes")
	}
	t, err := s.service.PutTopology(ctx, principal(ctx), x.GetTopology().ToTopology())
	return piccolov1.FromTopology(t), err
}
