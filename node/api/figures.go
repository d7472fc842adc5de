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

// UsageHistory is what the nodes' heartbeats have said. Only masters have it.
type UsageHistory interface {
	// UsageSince returns the figures of a node, by its id, over the last span.
	UsageSince(node string, span time.Duration) workload.UsageHistory
}

// MaxUsageSpan is how far back the figures reach.
const MaxUsageSpan = 31 * 24 * time.Hour

// NodeHistory returns the figures of all nodes over the last span, by name, as this master has heard them since it started.
func (s *Service) NodeHistory(_ context.Context, p auth.Principal, span time.Duration) ([]workload.UsageHistory, error) {
	if err := s.authorizeChange(p, auth.NodesRead); err != nil {
		return nil, err
	}
	if span <= 0 || span > MaxUsageSpan {
		return nil, Invalidf("figures are kept for 31 days: %s is out of bounds", span)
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

// ScrapeTargets lists the instances that run and have metrics of their own, each to be asked through the API at host.
// Like a scrape it needs no majority of the masters: that is when figures are wanted most.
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

// metricsOf is the endpoint of an instance, by its own revision or else by the newest; nil for none.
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

// Scrape copies the own metrics of an instance, which its node fetches.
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
		return NotFoundf("node %s has no instance %q with metrics", n.Name, topology.Shorten(instance)).WithHint("GET /api/v1/prometheus/targets lists them")
	}
	if err := topology.Understood([]topology.Node{n}, 1, "the metrics of apps"); err != nil {
		return Classify(err)
	}
	w, err := s.open(ctx, n, workload.StreamRequest{Scrape: &workload.ScrapeRequest{Instance: instance, Endpoint: *endpoint}})
	if err != nil {
		return err
	}
	in := &output{c: stream.NewConn(w)}
	defer func() { _ = in.c.Close() }() // only read
	defer context.AfterFunc(ctx, func() { _ = in.c.Close() })()
	if _, err := io.Copy(to, io.LimitReader(in, 2*workload.MaxScrape)); err != nil || !in.ended {
		return LostStream("scrape "+instance, errors.Join(err, io.ErrUnexpectedEOF))
	}
	if in.end.Fault == workload.FaultFailed { // it is the app's fault, not piccolo's
		in.end.Fault = workload.FaultUnavailable
	}
	return FromStreamEnd("scrape "+instance, in.end)
}
