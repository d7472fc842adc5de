package rpc

import (
	"context"
	"strconv"
	"strings"

	"google.golang.org/grpc/metadata"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/piccolov1"
)

// topologyServer serves external API clients.
type topologyServer struct {
	piccolov1.UnimplementedTopologyServiceServer
	service *api.Service
}

func (s *topologyServer) GetTopology(
	ctx context.Context,
	_ *piccolov1.GetTopologyRequest,
) (*piccolov1.ClusterTopology, error) {
	t, err := api.GetTopology.Run(ctx, s.service.Router, principal(ctx), op.None{})
	return piccolov1.FromTopology(t), err
}

func (s *topologyServer) UpdateTopology(
	ctx context.Context,
	x *piccolov1.UpdateTopologyRequest,
) (*piccolov1.ClusterTopology, error) {
	if x.GetTopology().GetConfig() == nil {
		return nil, api.Invalidf("change topology: config is missing").
			WithHint("send the result of GetTopology with your changes applied")
	}
	// 0 if the header is absent
	format, _ := strconv.Atoi(strings.Join(metadata.ValueFromIncomingContext(ctx, api.FormatHeader), ""))
	config := x.GetTopology().GetConfig().ProtoReflect()
	keep := api.UnknownSettings(format, func(name string) bool {
		field := config.Descriptor().Fields().ByTextName(name)
		return field != nil && config.Has(field)
	})
	change := api.TopologyChange{Topology: x.GetTopology().ToTopology(), Keep: keep}
	t, err := api.PutTopology.Run(ctx, s.service.Router, principal(ctx), change)
	return piccolov1.FromTopology(t), err
}
