package api

import (
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// UsageHistory holds the usage reported in node heartbeats. It is available only on masters.
type UsageHistory interface {
	// UsageSince returns a node's usage over the last span. node is a node ID.
	UsageSince(node string, span time.Duration) workload.UsageHistory
}

// MaxUsageSpan is how long usage history is retained.
const MaxUsageSpan = 31 * 24 * time.Hour

// NodeHistory returns the usage of all nodes over the last span, sorted by name. It covers only the heartbeats received
// since this master started.
func (s *Service) NodeHistory(_ context.Context, p auth.Principal, span time.Duration) ([]workload.UsageHistory, error) {
	if err := s.authorizeChange(p, auth.NodesRead); err != nil {
		return nil, err
	}
	if span <= 0 || span > MaxUsageSpan {
		return nil, Invalidf("invalid time span %s: must be positive and at most 31 days", span)
	}
	var out []workload.UsageHistory
	for _, n := range s.Knowledge.Nodes() {
		h := s.UsageHistory.UsageSince(n.ID, span)
		h.Name = n.Name
		out = append(out, h)
	}
	slices.SortFunc(out, func(a, b workload.UsageHistory) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// Health scores the cluster, its nodes and its apps.
func (s *Service) Health(ctx context.Context, p auth.Principal) (workload.Health, error) {
	apps, err := s.Apps(ctx, p)
	if err != nil {
		return workload.Health{}, err
	}
	return workload.HealthOf(s.Knowledge.Topology().Name, s.Knowledge.Nodes(), apps, visible(p, s.Knowledge.Alerts(), seeAlert)), nil
}

// ScrapeTarget is a group of targets in the format of Prometheus' HTTP discovery.
type ScrapeTarget struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// ScrapeTargets lists the running instances that expose metrics, to be scraped through the API at host. Like Scrape, it
// needs no quorum, because metrics matter most during an outage.
func (s *Service) ScrapeTargets(p auth.Principal, host string) ([]ScrapeTarget, error) {
	if err := s.authorizeOn(p, auth.MetricsRead, auth.Filtered()); err != nil {
		return nil, err
	}
	var out []ScrapeTarget
	revisions := map[string][]workload.App{}
	for _, i := range s.Knowledge.Instances("") {
		if _, ok := revisions[i.App]; !ok {
			revisions[i.App] = s.AppRecords.Revisions(i.App)
		}
		if !p.Sees(i.App) || !i.State.Runs() || metricsOf(revisions[i.App], i) == nil {
			continue
		}
		out = append(out, ScrapeTarget{Targets: []string{host}, Labels: map[string]string{
			"__scheme__": "https", "__metrics_path__": "/api/v1/nodes/" + url.PathEscape(i.Node) + "/instances/" + url.PathEscape(i.ID) + "/metrics",
			"instance": i.SlotName(), "app": i.App, "service": i.Service, "node": i.NodeName,
		}})
	}
	return out, nil
}

// metricsOf returns an instance's metrics endpoint, or nil if it has none. It uses the newest revision if the
// instance's own is not in revisions.
func metricsOf(revisions []workload.App, i workload.InstanceStatus) *workload.MetricsEndpoint {
	if len(revisions) == 0 {
		return nil
	}
	own := max(0, slices.IndexFunc(revisions, func(a workload.App) bool { return a.Revision == i.Revision }))
	if service := revisions[own].Service(i.Service); service != nil {
		return service.Metrics
	}
	return nil
}

// Scrape fetches an instance's metrics through its node and copies them to the writer.
func (s *Service) Scrape(ctx context.Context, p auth.Principal, node, instance string, to io.Writer) error {
	if err := s.authorizeOn(p, auth.MetricsRead, auth.Filtered()); err != nil {
		return err
	}
	n, err := s.find(node)
	if err != nil {
		return err
	}
	var endpoint *workload.MetricsEndpoint
	for _, i := range s.Knowledge.Instances("") {
		if i.Node == n.ID && i.ID == instance && p.Sees(i.App) {
			endpoint = metricsOf(s.AppRecords.Revisions(i.App), i)
		}
	}
	if endpoint == nil {
		return NotFoundf("node %s has no instance %q with metrics", n.Name, topology.Shorten(instance)).WithHint("see GET /api/v1/prometheus/targets for the targets")
	}
	if err := topology.Understood([]topology.Node{n}, 1, "app metrics"); err != nil {
		return Classify(err)
	}
	w, err := s.open(ctx, n, workload.StreamRequest{Scrape: &workload.ScrapeRequest{Instance: instance, Endpoint: *endpoint}})
	if err != nil {
		return err
	}
	in := &output{c: stream.NewConn(w)}
	defer func() { _ = in.c.Close() }() // read-only stream
	defer context.AfterFunc(ctx, func() { _ = in.c.Close() })()
	if _, err := io.Copy(to, io.LimitReader(in, 2*workload.MaxScrape)); err != nil || !in.ended {
		return LostStream("scrape "+instance, errors.Join(err, io.ErrUnexpectedEOF))
	}
	if in.end.Fault == workload.FaultFailed { // the app failed, not piccolo
		in.end.Fault = workload.FaultUnavailable
	}
	return FromStreamEnd("scrape "+instance, in.end)
}
