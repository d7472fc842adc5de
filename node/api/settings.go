package api

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// FormatHeader carries the client's topology.Format. Clients of formats 0 and 1 do not send it.
const FormatHeader = "Piccolo-Format"

// setting is a field of topology.Config that older clients do not support.
type setting struct {
	// name is the JSON key, and format is the first format that has the field.
	name   string
	format int
	keep   func(next *topology.Config, now topology.Config)
}

func laterSettings() []setting {
	return []setting{
		{"acme_directory", 1, func(next *topology.Config, now topology.Config) {
			next.ACMEDirectory = now.ACMEDirectory
		}},
		{"logs", 1, func(next *topology.Config, now topology.Config) { next.Logs = now.Logs }},
		{"trusted_origins", 1, func(next *topology.Config, now topology.Config) {
			next.TrustedOrigins = now.TrustedOrigins
		}},
		{"rebalance", 2, func(next *topology.Config, now topology.Config) { next.Rebalance = now.Rebalance }},
		{"acme_dns", 3, func(next *topology.Config, now topology.Config) { next.ACMEDNS = now.ACMEDNS }},
		{"log_storage", 3, func(next *topology.Config, now topology.Config) { next.LogStorage = now.LogStorage }},
		{"reboot", 3, func(next *topology.Config, now topology.Config) { next.Reboot = now.Reboot }},
	}
}

// UnknownSettings returns the settings that a client may have omitted because it does not support them. format is the
// client's declared format. A client that sent a setting is assumed to support all settings of that format.
func UnknownSettings(format int, sent func(name string) bool) (names []string) {
	for _, s := range laterSettings() {
		if sent(s.name) {
			format = max(format, s.format)
		}
	}
	for _, s := range laterSettings() {
		if s.format > format {
			names = append(names, s.name)
		}
	}
	return names
}

// keepSettings returns next with the named settings copied from now.
func keepSettings(next, now topology.Config, names []string) topology.Config {
	for _, s := range laterSettings() {
		if slices.Contains(names, s.name) {
			s.keep(&next, now)
		}
	}
	return next
}

// GetTopology returns the cluster topology.
var GetTopology = op.Op[op.None, topology.ClusterTopology]{
	ID: "getTopology", Route: "GET /api/v1/topology", Summary: "show the topology",
	Needs: auth.TopologyRead, ServedBy: op.AnyNode,
}

func (s *Service) getTopology(_ context.Context, _ auth.Principal, _ op.None) (topology.ClusterTopology, error) {
	return s.Knowledge.Topology(), nil
}

// TopologyChange is a new topology.
type TopologyChange struct {
	Topology topology.ClusterTopology `body:"json"`
	// Keep lists the settings that stay as they are. See UnknownSettings.
	Keep []string
}

// PutTopology replaces the cluster's name and configuration. Fields that follow from the nodes may be omitted or sent
// back unchanged. If a revision is given, it must be the current one.
var PutTopology = op.Op[TopologyChange, topology.ClusterTopology]{
	ID:      "putTopology",
	Route:   "PUT /api/v1/topology",
	Summary: "replace the topology",
	Needs:   auth.TopologyWrite,
	Audit:   func(r TopologyChange) (string, string) { return "apply topology", r.Topology.Name },
}

func (s *Service) putTopology(
	ctx context.Context,
	_ auth.Principal,
	r TopologyChange,
) (topology.ClusterTopology, error) {
	t := r.Topology
	now := s.Knowledge.Topology()
	switch {
	case t.ID != "" && t.ID != now.ID:
		return t, Invalidf("change topology: id %q does not match the cluster ID %s, which cannot be changed",
			t.ID, now.ID)
	case t.MasterNodes != nil && !slices.Equal(t.MasterNodes, now.MasterNodes),
		t.SubNodes != nil && !slices.Equal(t.SubNodes, now.SubNodes):
		return t, Invalidf("change topology: master_nodes and sub_nodes are read-only").
			WithHint("omit them; add nodes with `piccolo join` and remove them with `piccolo node rm`")
	case t.ParentCluster != "" && t.ParentCluster != now.ParentCluster,
		t.ChildClusters != nil && !slices.Equal(t.ChildClusters, now.ChildClusters):
		return t, Invalidf("change topology: parent_cluster and child_clusters cannot be set here: " +
			"both clusters must agree").
			WithHint("omit them; run `piccolo cluster token` on the parent, then `piccolo cluster join`")
	}
	if err := t.Validate(); err != nil {
		return t, Invalidf("change topology: %w", err)
	}
	if _, err := rule.ForReboots(t.Config.Reboot); err != nil {
		return t, Invalidf("change topology: %w", err)
	}
	t.ID = now.ID
	t.Config = keepSettings(t.Config, now.Config, r.Keep)
	return s.Administration.PutTopology(ctx, t)
}

func (s *Service) serveTopology() {
	op.Handle(s.Router, GetTopology, s.getTopology)
	op.Handle(s.Router, PutTopology, s.putTopology)
}
