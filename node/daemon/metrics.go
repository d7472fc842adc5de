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
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), &collector{d: d, descs: descriptions()},
	} {
		if err := own.Register(c); err != nil {
			return nil, err
		}
	}
	if d.master == nil {
		return own, nil
	}
	if err := own.Register(clusterCollector{d.master}); err != nil {
		return nil, err
	}
	return prometheus.Gatherers{own, prometheus.GathererFunc(etcdMetrics)}, nil
}

// etcdMetrics returns the metrics that etcd adds to the default registry.
func etcdMetrics() ([]*dto.MetricFamily, error) {
	all, err := prometheus.DefaultGatherer.Gather()
	return slices.DeleteFunc(all, func(f *dto.MetricFamily) bool { return !strings.HasPrefix(f.GetName(), "etcd_") }), err
}

// collector exports the metrics of the daemon's components.
type collector struct {
	d     *daemon
	descs map[string]*prometheus.Desc
}

func descriptions() map[string]*prometheus.Desc {
	out := map[string]*prometheus.Desc{}
	for _, m := range []struct {
		name, help string
		labels     []string
	}{
		{"piccolo_info", "Always 1, labeled with the version and role of this node.", []string{"version", "role"}},
		{"piccolo_online", "1 if the agent is attached to a master.", nil},
		{"piccolo_program_memory_bytes", "Memory used by the cluster's own processes: piccolo, podman, conmon, aardvark-dns.", []string{"program"}},
		{"piccolo_flash_mb_per_day", "MB (10^6 bytes) written per day by all processes to the disks that hold the data directory, Podman's storage and the journal; 0 for the first ten minutes.", nil},
		{"piccolo_plan_revision", "Revision of the plan applied on this node.", nil},
		{"piccolo_plans_carried", "Number of plans that this node stores to relay to other nodes.", nil},
		{"piccolo_plans_carried_revision", "Latest revision of the plans that this node stores for other nodes.", nil},
		{"piccolo_containers", "Containers on this node by state.", []string{"state"}},
		{"piccolo_certificate_expires_seconds", "Expiry of this node's certificate, as a Unix timestamp.", nil},
		{"piccolo_nodes", "Nodes in the cluster by status.", []string{"status"}},
		{"piccolo_node_heartbeat_age_seconds", "Seconds since a node's last heartbeat.", []string{"node"}},
		{"piccolo_heartbeats_total", "Heartbeats received by this master.", nil},
		{"piccolo_reports_total", "Reports received by this master.", nil},
		{"piccolo_reports_written_total", "Reports written to the store because their content changed.", nil},
		{"piccolo_term", "Current leader term as seen by this master.", nil},
		{"piccolo_leading", "1 if this master is the leader.", nil},
		{"piccolo_sessions", "Nodes attached to this master.", nil},
		{"piccolo_gossip_members", "Other members of the gossip mesh by state.", []string{"state"}},
		{"piccolo_gossip_health", "memberlist's health score of this node; 0 is best.", nil},
		{"piccolo_gossip_received_bytes_total", "Gossip bytes received, excluding IP, UDP and TCP headers.", nil},
		{"piccolo_gossip_sent_bytes_total", "Gossip bytes sent, excluding IP, UDP and TCP headers.", nil},
		{"piccolo_gossip_rejoins_total", "Number of times gossip had to reconnect to a known node.", nil},
	} {
		out[m.name] = prometheus.NewDesc(m.name, m.help, m.labels, nil)
	}
	return out
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range c.descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(name string, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(c.descs[name], prometheus.GaugeValue, value, labels...)
	}
	counter := func(name string, value uint64) {
		ch <- prometheus.MustNewConstMetric(c.descs[name], prometheus.CounterValue, float64(value))
	}
	st := c.d.agent.Status()
	gauge("piccolo_info", 1, c.d.opts.Version, string(c.d.m.Role))
	gauge("piccolo_online", truth(st.Mode.Attached()))
	gauge("piccolo_flash_mb_per_day", c.d.agent.FlashMBPerDay(context.Background()))
	for program, bytes := range c.d.agent.ProgramMemory() {
		gauge("piccolo_program_memory_bytes", float64(bytes), program)
	}
	gauge("piccolo_plan_revision", float64(st.PlanRevision))
	carried, newest := c.d.planRelay.Carried()
	gauge("piccolo_plans_carried", float64(carried))
	gauge("piccolo_plans_carried_revision", float64(newest))
	gauge("piccolo_certificate_expires_seconds", float64(c.d.source.Current().NotAfter.Unix()))
	states := map[string]int{"created": 0, "running": 0, "paused": 0, "exited": 0} // export zeros, so that these series do not disappear
	for _, container := range c.d.agent.Containers() {
		states[container.State]++
	}
	for state, n := range states {
		gauge("piccolo_containers", float64(n), state)
	}
	mesh := c.d.mesh.Stats()
	gauge("piccolo_gossip_members", float64(mesh.Alive), "alive")
	gauge("piccolo_gossip_members", float64(mesh.Lost), "lost")
	gauge("piccolo_gossip_health", float64(mesh.Health))
	counter("piccolo_gossip_rejoins_total", mesh.Rejoins)
	counter("piccolo_gossip_received_bytes_total", mesh.BytesIn)
	counter("piccolo_gossip_sent_bytes_total", mesh.BytesOut)
	if c.d.master == nil {
		return
	}
	counts := c.d.master.Counts()
	counter("piccolo_heartbeats_total", counts.Heartbeats)
	counter("piccolo_reports_total", counts.Reports)
	counter("piccolo_reports_written_total", counts.ReportsWritten)
	gauge("piccolo_sessions", float64(counts.Sessions))
	leader := c.d.member.Leader()
	gauge("piccolo_term", float64(leader.Term))
	gauge("piccolo_leading", truth(leader.Self))
	byStatus := map[topology.NodeStatus]int{}
	for _, n := range c.d.master.Nodes() {
		byStatus[n.Status]++
		if n.LastHeartbeat != nil {
			gauge("piccolo_node_heartbeat_age_seconds", max(0, c.d.clock.Now().Sub(*n.LastHeartbeat).Seconds()), n.Name)
		}
	}
	for _, s := range topology.Statuses() {
		gauge("piccolo_nodes", float64(byStatus[s]), string(s))
	}
}

func truth(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
