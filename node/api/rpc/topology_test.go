package rpc_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/topology"
)

func bearing(t *testing.T, token string) context.Context {
	return metadata.AppendToOutgoingContext(bounded(t), "authorization", "Bearer "+token)
}

func TestTopologyTakesEveryType(t *testing.T) {
	t.Parallel()
	m := serve(t)
	c, admin := piccolov1.NewTopologyServiceClient(connect(t, m, nil)), bearing(t, m.Token.Reveal())
	config := &piccolov1.TopologyConfig{
		HeartbeatInterval: durationpb.New(time.Minute), LogLevel: "warn", Approval: "manual", Masters: 3, ReplaceAfter: durationpb.New(time.Hour), AcmeDirectory: "https://127.0.0.1/acme",
	}
	for _, kind := range topology.ClusterTypes() {
		if _, err := c.UpdateTopology(admin, &piccolov1.UpdateTopologyRequest{Topology: &piccolov1.ClusterTopology{Name: "farm", Type: string(kind), Config: config}}); err != nil {
			t.Fatalf("change the type to %s: %v", kind, err)
		}
		got, err := c.GetTopology(admin, &piccolov1.GetTopologyRequest{})
		if err != nil || got.GetName() != "farm" || got.GetType() != string(kind) || !proto.Equal(got.GetConfig(), config) {
			t.Errorf("%s: it is %v, %v", kind, got, err)
		}
	}
}

func TestUnauthorizedOrInvalidTopologyUpdateIsRejected(t *testing.T) {
	t.Parallel()
	m := serve(t)
	admin := bearing(t, m.Token.Reveal())
	for _, tc := range []struct {
		name         string
		ctx          context.Context
		node         *featuretest.Node
		kind, parent string
		code         codes.Code
		says         string
	}{
		{"no credential", bounded(t), nil, "basic", "", codes.Unauthenticated, "authorization: Bearer"},
		{"a wrong token", bearing(t, "pica.wrong"), nil, "basic", "", codes.Unauthenticated, "UpdateTopology"},
		{"a sub", bounded(t), m.board, "basic", "", codes.PermissionDenied, ""},
		{"an unknown type", admin, nil, "star", "", codes.InvalidArgument, `invalid type "star"`},
		{"a parent that was not asked", admin, nil, "multi-cluster", "hq", codes.InvalidArgument, "both clusters"},
	} {
		wanted := topology.ClusterTopology{Name: "changed", Type: topology.ClusterType(tc.kind), ParentCluster: tc.parent, Config: topology.DefaultConfig()}
		_, err := piccolov1.NewTopologyServiceClient(connect(t, m, tc.node)).UpdateTopology(tc.ctx, &piccolov1.UpdateTopologyRequest{Topology: piccolov1.FromTopology(wanted)})
		if status.Code(err) != tc.code || !strings.Contains(err.Error(), tc.says) || m.Master.Topology().Name == "changed" {
			t.Errorf("%s: %v, want %s with %q", tc.name, err, tc.code, tc.says)
		}
	}
	if _, err := piccolov1.NewTopologyServiceClient(connect(t, m, nil)).UpdateTopology(admin, &piccolov1.UpdateTopologyRequest{}); !strings.Contains(status.Convert(err).Message(), "config is missing") {
		t.Errorf("an empty update: %v", err)
	}
	if _, err := dial(t, m, nil).Heartbeat(admin, &piccolov1.HeartbeatRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("a token in place of a node's certificate: %v", err)
	}
}

func TestTopologyKeepsUnknownSettings(t *testing.T) {
	t.Parallel()
	m := serve(t)
	c, admin := piccolov1.NewTopologyServiceClient(connect(t, m, nil)), bearing(t, m.Token.Reveal())
	const origin = "https://piccolo.example.org"
	for _, step := range []struct {
		ctx        context.Context
		send, want string
	}{{admin, origin, origin}, {admin, "", origin}, {metadata.AppendToOutgoingContext(admin, "piccolo-format", "2"), "", ""}} {
		next := topology.ClusterTopology{Name: "home", Type: topology.TypeBasic, Config: topology.DefaultConfig()}
		next.Config.TrustedOrigins = step.send
		got, err := c.UpdateTopology(step.ctx, &piccolov1.UpdateTopologyRequest{Topology: piccolov1.FromTopology(next)})
		if err != nil || got.GetConfig().GetTrustedOrigins() != step.want {
			t.Errorf("%v, %v, want trusted_origins %q", got, err, step.want)
		}
	}
}
