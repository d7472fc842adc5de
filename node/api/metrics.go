package api

import (
	"context"
	"errors"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// UsageHistory holds the usage reported in node heartbeats. It is available only on masters.
type UsageHistory interface {
	// UsageSince returns a node's usage over the last span. node is a node ID.
	UsageSince(node string, span time.Duration) metrics.UsageHistory
}

// MaxUsageSpan is how long usage history is retained.
const MaxUsageSpan = 31 * 24 * time.Hour

// UsageQuery selects a period of usage history.
type UsageQuery struct {
	// Last is how far back the history goes, such as 24h. The limit is 31 days.
	Last time.Duration `query:"last" default:"1h"`
}

// GetUsage returns the usage of all nodes, sorted by name. It covers only the heartbeats received since this master
// started.
var GetUsage = op.Op[UsageQuery, []metrics.UsageHistory]{
	ID: "getUsage", Route: "GET /api/v1/usage", Summary: "show the usage history",
	Needs: auth.NodesRead, Flags: op.NoWait,
}

func (s *Service) getUsage(_ context.Context, _ auth.Principal, q UsageQuery) ([]metrics.UsageHistory, error) {
	if q.Last <= 0 || q.Last > MaxUsageSpan {
		return nil, Invalidf("invalid time span %s: must be positive and at most 31 days", q.Last)
	}
	var out []metrics.UsageHistory
	for _, n := range s.Knowledge.Nodes() {
		h := s.UsageHistory.UsageSince(n.ID, q.Last)
		h.Name = n.Name
		out = append(out, h)
	}
	lean.SortFunc(out, func(a, b metrics.UsageHistory) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// GetScores scores the cluster, its nodes and its apps.
var GetScores = op.Op[op.None, workload.Health]{
	ID: "getScores", Route: "GET /api/v1/health", Summary: "show the health scores",
	Needs: auth.AppsRead, On: op.Filtered[op.None],
}

func (s *Service) getScores(_ context.Context, p auth.Principal, _ op.None) (workload.Health, error) {
	apps := visible(p, s.AppStatus.Apps(), seeApp)
	cluster := s.Knowledge.Topology().Name
	nodes := s.Knowledge.Nodes()
	alerts := visible(p, s.Knowledge.Alerts(), seeAlert)
	return workload.HealthOf(cluster, nodes, apps, alerts), nil
}

// ScrapeTarget is a group of targets in the format of Prometheus' HTTP discovery.
type ScrapeTarget struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// ScrapeTargetsQuery holds the address at which Prometheus reaches the API.
type ScrapeTargetsQuery struct{ Host string }

// ListScrapeTargets lists the running instances that expose metrics, for Prometheus' HTTP discovery. It needs no
// quorum, because metrics matter most during an outage.
var ListScrapeTargets = op.Op[ScrapeTargetsQuery, []ScrapeTarget]{
	ID: "listScrapeTargets", Route: "GET /api/v1/prometheus/targets", Summary: "list the scrape targets",
	Needs: auth.MetricsRead, On: op.Filtered[ScrapeTargetsQuery], Flags: op.NoWait,
}

func (s *Service) listScrapeTargets(_ context.Context, p auth.Principal, q ScrapeTargetsQuery) ([]ScrapeTarget, error) {
	var out []ScrapeTarget
	revisions := map[string][]workload.App{}
	for _, i := range s.Knowledge.Instances("") {
		if _, ok := revisions[i.App]; !ok {
			revisions[i.App] = s.AppRecords.Revisions(i.App)
		}
		if !p.Sees(i.App) || !i.State.Runs() || metricsOf(revisions[i.App], i) == nil {
			continue
		}
		out = append(out, ScrapeTarget{Targets: []string{q.Host}, Labels: map[string]string{
			"__scheme__":       "https",
			"__metrics_path__": "/api/v1/nodes/" + url.PathEscape(i.Node) + "/instances/" + url.PathEscape(i.ID) + "/metrics",
			"instance":         i.SlotName(),
			"app":              i.App,
			"service":          i.Service,
			"node":             i.NodeName,
		}})
	}
	return out, nil
}

// metricsOf returns an instance's metrics endpoint, or nil if it has none. It uses the newest revision if the
// instance's own is not in revisions.
func metricsOf(revisions []workload.App, i workload.InstanceStatus) *metrics.MetricsEndpoint {
	if len(revisions) == 0 {
		return nil
	}
	own := max(0, slices.IndexFunc(revisions, func(a workload.App) bool { return a.Revision == i.Revision }))
	if service := revisions[own].Service(i.Service); service != nil {
		return service.Metrics
	}
	return nil
}

// ScrapeRequest selects an instance and where to write its metrics.
type ScrapeRequest struct {
	Node     string `path:"id"`
	Instance string `path:"instance"`
	To       io.Writer
}

// Scrape fetches an instance's metrics through its node. It needs no quorum.
var Scrape = op.Op[ScrapeRequest, op.None]{
	ID: "scrape", Route: "GET /api/v1/nodes/{id}/instances/{instance}/metrics", Summary: "fetch an instance's metrics",
	Needs: auth.MetricsRead, On: op.Filtered[ScrapeRequest], Flags: op.NoWait,
}

func (s *Service) scrape(ctx context.Context, p auth.Principal, r ScrapeRequest) error {
	instance := r.Instance
	n, err := s.find(r.Node)
	if err != nil {
		return err
	}
	var endpoint *metrics.MetricsEndpoint
	for _, i := range s.Knowledge.Instances("") {
		if i.Node == n.ID && i.ID == instance && p.Sees(i.App) {
			endpoint = metricsOf(s.AppRecords.Revisions(i.App), i)
		}
	}
	if endpoint == nil {
		return NotFoundf("node %s has no instance %q with metrics", n.Name, topology.Shorten(instance)).
			WithHint("see GET /api/v1/prometheus/targets for the targets")
	}
	scrape := &metrics.ScrapeRequest{Instance: instance, Endpoint: *endpoint}
	w, err := s.open(ctx, n, streamproto.StreamRequest{Scrape: scrape})
	if err != nil {
		return err
	}
	in := &output{c: stream.NewConn(w)}
	defer func() { _ = in.c.Close() }() // read-only stream
	defer context.AfterFunc(ctx, func() { _ = in.c.Close() })()
	if _, err := io.Copy(r.To, io.LimitReader(in, 2*metrics.MaxScrape)); err != nil || !in.ended {
		return LostStream("scrape "+instance, errors.Join(err, io.ErrUnexpectedEOF))
	}
	if in.end.Fault == streamproto.FaultFailed { // the app failed, not piccolo
		in.end.Fault = streamproto.FaultUnavailable
	}
	return FromStreamEnd("scrape "+instance, in.end)
}

func (s *Service) serveMetrics() {
	op.Handle(s.Router, GetUsage, s.getUsage)
	op.Handle(s.Router, GetScores, s.getScores)
	op.Handle(s.Router, ListScrapeTargets, s.listScrapeTargets)
	op.HandleAction(s.Router, Scrape, s.scrape)
}
