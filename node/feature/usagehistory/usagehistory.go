package usagehistory

import (
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/master/usage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

const (
	// countersCall and historyCall name the handlers on the nodes.
	countersCall, historyCall = "usage-counters", "usage-history"
	// wanInterval is the interval between the samples of a node on a WAN link, which may be metered.
	wanInterval = 10 * time.Minute
	// callTime limits a call to a node, and maxCounters the size of its counters in bytes.
	callTime    = 20 * time.Second
	maxCounters = 256 << 10
)

// HistoryQuery selects a period of the usage history of a node or an app.
type HistoryQuery struct {
	Name string `path:"name"`
	// Last is how far back the history goes, such as 24h. The limit is 31 days.
	Last time.Duration `query:"last" default:"1h"`
}

func (q HistoryQuery) check() error {
	if q.Last <= 0 || q.Last > api.MaxUsageSpan {
		return api.Invalidf("invalid time span %s: must be positive and at most 31 days", q.Last)
	}
	return nil
}

// OfNode returns the usage history of one node.
var OfNode = op.Op[HistoryQuery, metrics.UsageHistory]{
	ID: "getNodeUsage", Route: "GET /api/v1/nodes/{name}/usage", Summary: "show a node's usage history",
	Needs: auth.NodesRead, Flags: op.NoWait, Check: HistoryQuery.check,
}

// OfApp returns one history for each service of an app, with the sums over its instances: cpu_percent, in percent of
// one core, and memory_used, in MiB. Name is the service's name, and Node is empty.
var OfApp = op.Op[HistoryQuery, []metrics.UsageHistory]{
	ID: "getAppUsage", Route: "GET /api/v1/apps/{name}/usage", Summary: "show the usage history of an app's services",
	Needs: auth.AppsRead,
	On:    func(q HistoryQuery) auth.Resource { return auth.OfApp(q.Name) },
	Flags: op.NoWait,
	Check: HistoryQuery.check,
}

// OfNodeServices is like OfApp for the instances on one node. Name is APP/SERVICE.
var OfNodeServices = op.Op[HistoryQuery, []metrics.UsageHistory]{
	ID:      "getNodeServiceUsage",
	Route:   "GET /api/v1/nodes/{name}/usage/services",
	Summary: "show a node's usage history by service",
	Needs:   auth.AppsRead, On: op.Filtered[HistoryQuery], Flags: op.NoWait, Check: HistoryQuery.check,
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	since := func(key string, last time.Duration) metrics.UsageHistory {
		return h.Usage().Since(key, last, time.Since(h.Usage().Began), h.Now().UTC())
	}
	ofNode := func(_ context.Context, _ auth.Principal, q HistoryQuery) (metrics.UsageHistory, error) {
		n, err := h.Cluster.Node(q.Name)
		out := since(n.ID, q.Last)
		out.Name = n.Name
		return out, err
	}
	op.Handle(h.Router, OfNode, ofNode)
	ofApp := func(_ context.Context, _ auth.Principal, q HistoryQuery) ([]metrics.UsageHistory, error) {
		app, err := h.Cluster.App(q.Name)
		out := []metrics.UsageHistory{}
		for _, s := range app.Services {
			one := since(app.Name+"/"+s.Name, q.Last)
			one.Node = ""
			one.Name = s.Name
			out = append(out, one)
		}
		return out, err
	}
	op.Handle(h.Router, OfApp, ofApp)
	ofNodeServices := func(_ context.Context, p auth.Principal, q HistoryQuery) ([]metrics.UsageHistory, error) {
		n, err := h.Cluster.Node(q.Name)
		out := []metrics.UsageHistory{}
		for _, service := range h.Usage().Services(n.ID) {
			if app, _, _ := strings.Cut(service, "/"); p.Sees(app) {
				one := since(usage.Share(service, n.ID), q.Last)
				one.Node = n.ID
				one.Name = service
				out = append(out, one)
			}
		}
		return out, err
	}
	op.Handle(h.Router, OfNodeServices, ofNodeServices)
	h.Add(master.Controller{Run: (&sampler{Host: h}).run})
}

// counter is the usage of a container since it started.
type counter struct {
	Service string        `json:"service"` // APP/SERVICE
	CPU     time.Duration `json:"cpu"`
	Memory  uint64        `json:"memory"`
}

// reading is a node's latest answer, by container, and the usage by service that follows from it.
type reading struct {
	at       time.Time
	counters map[string]counter
	services map[string]demand
}

// demand is in percent of one core, and in MiB.
type demand struct{ cpu, memory float64 }

type sampler struct {
	*feature.Host
	readings map[string]reading
	// keys lists the nodes and services of the previous pass.
	keys []string
	// merged lists the masters whose history this one has.
	merged []string
}

func (s *sampler) run(ctx context.Context) error {
	s.merged = []string{s.Self()}
	// The first pass waits for the nodes to attach. Later ones fall in the middle of each step of the history.
	untilMidStep := func() time.Duration {
		return time.Minute - (time.Since(s.Usage().Began)+30*time.Second)%time.Minute
	}
	for wait := 10 * time.Second; wake.Sleep(ctx, wait); wait = untilMidStep() {
		s.sample(ctx)
		s.refill(ctx)
	}
	return nil
}

func (s *sampler) sample(ctx context.Context) {
	var keys []string
	for _, a := range s.Status().Apps() {
		for _, v := range a.Services {
			keys = append(keys, a.Name+"/"+v.Name)
		}
	}
	nodes := s.Cluster.Nodes()
	instances := s.Cluster.Instances("")
	at := time.Since(s.Usage().Began)
	for _, n := range nodes {
		keys = append(keys, n.ID)
	}
	s.Usage().Retain(append(s.keys, keys...)) // an app lists no services while a new revision is being loaded
	s.keys = keys
	readings := make([]reading, len(nodes))
	var calls sync.WaitGroup
	for i, n := range nodes {
		runsHere := func(i workload.InstanceStatus) bool { return i.Node == n.ID && i.State.Runs() }
		switch last := s.readings[n.ID]; {
		case !slices.ContainsFunc(instances, runsHere):
		case n.Link == "wan" && len(last.services) > 0 && time.Since(last.at) < wanInterval:
			readings[i] = last
		default:
			calls.Go(func() { readings[i] = s.read(ctx, n.ID, last) })
		}
	}
	calls.Wait()
	s.readings = map[string]reading{}
	total := map[string]demand{}
	for i, r := range readings {
		s.readings[nodes[i].ID] = r
		for key, l := range r.services {
			if strings.Contains(key, "/") && slices.Contains(keys, key) {
				total[key] = demand{cpu: total[key].cpu + l.cpu, memory: total[key].memory + l.memory}
				total[usage.Share(key, nodes[i].ID)] = l
			}
		}
	}
	for key, l := range total {
		s.Usage().RecordService(key, l.cpu, l.memory, at)
	}
}

// read asks a node for its counters. A container counts from its second reading. If the call fails,
// the result is empty.
func (s *sampler) read(ctx context.Context, node string, last reading) reading {
	r := reading{services: map[string]demand{}}
	decode := func(from io.Reader) error {
		return json.NewDecoder(io.LimitReader(from, maxCounters)).Decode(&r.counters)
	}
	if s.call(ctx, node, countersCall, decode) != nil {
		return reading{}
	}
	r.at = time.Now()
	for id, c := range r.counters {
		if before, ok := last.counters[id]; ok {
			used := c.CPU - before.CPU
			if used < 0 { // the container has restarted
				used = c.CPU
			}
			l := r.services[c.Service]
			r.services[c.Service] = demand{
				cpu:    l.cpu + 100*used.Seconds()/r.at.Sub(last.at).Seconds(),
				memory: l.memory + float64(c.Memory)/(1<<20),
			}
		}
	}
	return r
}

// refill merges the history of each other master, once.
func (s *sampler) refill(ctx context.Context) {
	for _, n := range s.Cluster.Nodes() {
		if n.Role != topology.RoleMaster || n.Lost() || slices.Contains(s.merged, n.ID) {
			continue
		}
		merge := func(from io.Reader) error { return s.Usage().Merge(from, time.Since(s.Usage().Began)) }
		if s.call(ctx, n.ID, historyCall, merge) == nil {
			s.merged = append(s.merged, n.ID)
		}
	}
}

func (s *sampler) call(ctx context.Context, node, name string, read func(io.Reader) error) error {
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	stream, err := s.Open(ctx, node, name, nil)
	if err != nil {
		return err
	}
	defer stream.Close()
	return read(stream)
}
