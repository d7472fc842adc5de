package daemon

import (
	"context"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	dto "github.com/prometheus/client_model/go"

	"piccolo.io/piccolo/topology"
)

// newMetrics returns the gatherer for /metrics: node and Go runtime metrics, plus cluster and etcd metrics on a master.
// All values are read at scrape time.
func newMetrics(d *daemon) (prometheus.Gatherer, error) {
	own := prometheus.NewRegistry()
	for _, c := range []prometheus.Collector{
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collector{d},
	} {
		if err := own.Register(c); err != nil {
			return nil, err
		}
	}
	if d.master == nil {
		return own, nil
	}
	if err := own.Register(clusterCollector{m: d.master, forecast: d.host.Forecast}); err != nil {
		return nil, err
	}
	return prometheus.Gatherers{own, prometheus.GathererFunc(etcdMetrics)}, nil
}

// etcdMetrics returns the metrics that etcd adds to the default registry.
func etcdMetrics() ([]*dto.MetricFamily, error) {
	all, err := prometheus.DefaultGatherer.Gather()
	notEtcd := func(f *dto.MetricFamily) bool { return !strings.HasPrefix(f.GetName(), "etcd_") }
	return slices.DeleteFunc(all, notEtcd), err
}

// collector exports the metrics of the daemon's components.
type collector struct{ d *daemon }

// Describe sends no descriptors, because emitter creates them during each scrape.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	e := emitter{to: ch}
	st := c.d.agent.Status()
	e.gauge("info", "Always 1, labeled with the version and role of this node.",
		1, "version", c.d.opts.Version, "role", string(c.d.m.Role))
	e.gauge("online", "1 if the agent is attached to a master.", truth(st.Mode.Attached()))
	e.gauge("flash_mb_per_day",
		"MB (10^6 bytes) written per day by all processes to the disks that hold the data directory, "+
			"Podman's storage and the journal; 0 for the first ten minutes.",
		c.d.agent.FlashMBPerDay(context.Background()))
	for program, bytes := range c.d.agent.ProgramMemory() {
		e.gauge("program_memory_bytes",
			"Memory used by the cluster's own processes: piccolo, podman, conmon, aardvark-dns.",
			float64(bytes), "program", program)
	}
	e.gauge("plan_revision", "Revision of the plan applied on this node.", float64(st.PlanRevision))
	carried, newest := c.d.planRelay.Carried()
	e.gauge("plans_carried", "Number of plans that this node stores to relay to other nodes.", float64(carried))
	e.gauge("plans_carried_revision", "Latest revision of the plans that this node stores for other nodes.",
		float64(newest))
	e.gauge("certificate_expires_seconds", "Expiry of this node's certificate, as a Unix timestamp.",
		float64(c.d.source.Current().NotAfter.Unix()))
	// Export zeros, so that these series do not disappear.
	states := map[string]int{"created": 0, "running": 0, "paused": 0, "exited": 0}
	for _, container := range c.d.agent.Containers() {
		states[container.State]++
	}
	for state, n := range states {
		e.gauge("containers", "Containers on this node by state.", float64(n), "state", state)
	}
	mesh := c.d.mesh.Stats()
	const members = "Other members of the gossip mesh by state."
	e.gauge("gossip_members", members, float64(mesh.Alive), "state", "alive")
	e.gauge("gossip_members", members, float64(mesh.Lost), "state", "lost")
	e.gauge("gossip_health", "memberlist's health score of this node; 0 is best.", float64(mesh.Health))
	e.counter("gossip_rejoins_total", "Number of times gossip had to reconnect to a known node.", float64(mesh.Rejoins))
	e.counter("gossip_received_bytes_total", "Gossip bytes received, excluding IP, UDP and TCP headers.",
		float64(mesh.BytesIn))
	e.counter("gossip_sent_bytes_total", "Gossip bytes sent, excluding IP, UDP and TCP headers.",
		float64(mesh.BytesOut))
	if c.d.master == nil {
		return
	}
	counts := c.d.master.Counts()
	e.counter("heartbeats_total", "Heartbeats received by this master.", float64(counts.Heartbeats))
	e.counter("reports_total", "Reports received by this master.", float64(counts.Reports))
	e.counter("reports_written_total", "Reports written to the store because their content changed.",
		float64(counts.ReportsWritten))
	e.gauge("sessions", "Nodes attached to this master.", float64(counts.Sessions))
	leader := c.d.member.Leader()
	e.gauge("term", "Current leader term as seen by this master.", float64(leader.Term))
	e.gauge("leading", "1 if this master is the leader.", truth(leader.Self))
	byStatus := map[topology.NodeStatus]int{}
	for _, n := range c.d.master.Nodes() {
		byStatus[n.Status]++
		if n.LastHeartbeat != nil {
			e.gauge("node_heartbeat_age_seconds", "Seconds since a node's last heartbeat.",
				max(0, c.d.clock.Now().Sub(*n.LastHeartbeat).Seconds()), "node", n.Name)
		}
	}
	for _, s := range topology.Statuses() {
		e.gauge("nodes", "Nodes in the cluster by status.", float64(byStatus[s]), "status", string(s))
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
