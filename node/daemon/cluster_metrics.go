package daemon

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/topology"
)

// clusterCollector exports metrics for all nodes, apps and instances. Every master exports the same ones.
type clusterCollector struct {
	m        *master.Master
	forecast func() (loss.Forecast, error)
}

// Describe sends no descriptors, because the set of metrics depends on the cluster.
func (clusterCollector) Describe(chan<- *prometheus.Desc) {}

// emitter sends metrics with a common set of labels.
type emitter struct {
	to     chan<- prometheus.Metric
	labels prometheus.Labels
}

// send emits one metric. more holds additional labels as name-value pairs.
func (e emitter) send(kind prometheus.ValueType, name, help string, value float64, more ...string) {
	labels := prometheus.Labels{}
	maps.Copy(labels, e.labels)
	for i := 0; i < len(more); i += 2 {
		labels[more[i]] = more[i+1]
	}
	desc := prometheus.NewDesc("piccolo_"+name, help, nil, labels)
	if m, err := prometheus.NewConstMetric(desc, kind, value); err == nil { // fails only if a label is not valid UTF-8
		e.to <- m
	}
}

func (e emitter) gauge(name, help string, value float64, more ...string) {
	e.send(prometheus.GaugeValue, name, help, value, more...)
}

func (e emitter) counter(name, help string, value float64) {
	e.send(prometheus.CounterValue, name, help, value)
}

// Collect implements prometheus.Collector.
func (c clusterCollector) Collect(ch chan<- prometheus.Metric) {
	nodes := c.m.Nodes()
	apps := c.m.Apps().Apps()
	alerts := c.m.Alerts()
	for _, n := range nodes {
		nodeMetrics(emitter{ch, prometheus.Labels{"node": n.Name}}, n)
	}
	for _, a := range apps {
		for _, s := range a.Services {
			e := emitter{ch, prometheus.Labels{"app": a.Name, "service": s.Name}}
			e.gauge("service_instances_wanted",
				"Desired number of instances of the service; 0 while its app is stopped.",
				float64(s.Wanted)*truth(a.State != workload.AppStopped))
			e.gauge("service_instances_good", "Number of ready instances of the service.", float64(s.Good))
		}
	}
	forecast, _ := c.forecast() // empty after an error
	for _, risk := range forecast.ServiceRisks() {
		e := emitter{ch, prometheus.Labels{"app": risk.App, "service": risk.Service}}
		e.gauge("service_survives_node_loss", "1 if the service would survive the loss of any one node.",
			truth(risk.Survives()))
	}
	instances := c.m.Apps().Instances("")
	stats := c.m.StatsOf(context.Background(), withUsage(nodes, instances))
	for _, i := range instances {
		labels := prometheus.Labels{
			"app":       i.App,
			"service":   i.Service,
			"slot":      i.Slot,
			"node":      i.NodeName,
			"container": i.ID,
		}
		instanceMetrics(emitter{ch, labels}, i, stats)
	}
	e := emitter{to: ch}
	active := map[workload.Severity]int{}
	for _, a := range alerts {
		active[a.Severity]++
	}
	for _, s := range []workload.Severity{workload.SeverityInfo, workload.SeverityWarning, workload.SeverityError} {
		e.gauge("alerts", "Number of active alerts.", float64(active[s]), "severity", string(s))
	}
	health := workload.HealthOf(c.m.Topology().Name, nodes, apps, alerts)
	scoresByKind := map[string][]workload.Score{"cluster": {health.Cluster}, "node": health.Nodes, "app": health.Apps}
	for kind, scores := range scoresByKind {
		for _, s := range scores {
			e.gauge("health_score", "Health score from 0 to 100; see `piccolo health` for details.",
				float64(s.Score), "kind", kind, "name", s.Name)
		}
	}
}

func nodeMetrics(e emitter, n topology.Node) {
	e.gauge("node_info", "Always 1, labeled with the role and version of the node.",
		1, "role", string(n.Role), "version", n.Version)
	e.gauge("node_up", "1 if a master can reach the node.", truth(!n.Lost()))
	e.gauge("node_ready", "1 if the node is Ready.", truth(n.Status == topology.StatusReady))
	u := n.Usage
	if u == nil || n.Lost() {
		return
	}
	e.gauge("node_cpu_ratio", "CPU usage of the node across all cores, from 0 to 1.", u.CPUPercent/100)
	e.gauge("node_load1", "1-minute load average of the node.", u.Load1)
	e.gauge("node_memory_used_bytes", "Memory used on the node.", float64(u.MemoryUsed)*(1<<20))
	e.gauge("node_memory_available_bytes", "Memory available on the node.", float64(u.MemoryAvailable)*(1<<20))
	e.gauge("node_disk_used_ratio", "Usage of the disk that holds the node's data directory, from 0 to 1.",
		u.DiskUsedPercent/100)
	e.gauge("node_uptime_seconds", "Time since the node booted.", float64(u.UptimeSeconds))
	e.counter("node_network_received_bytes_total", "Bytes received by the node since boot.", float64(u.NetworkReceived))
	e.counter("node_network_sent_bytes_total", "Bytes sent by the node since boot.", float64(u.NetworkSent))
	e.counter("node_disk_written_bytes_total", "Bytes written to the node's disks since boot.",
		float64(u.DeviceWritten))
	if u.Temperature != nil {
		e.gauge("node_temperature_celsius", "Temperature of the node.", *u.Temperature)
	}
}

func instanceMetrics(e emitter, i workload.InstanceStatus, stats map[string]workload.ContainerStats) {
	e.gauge("instance_state", "Always 1, labeled with the state of the instance.", 1, "state", string(i.State))
	e.gauge("instance_running", "1 if the instance is running.", truth(i.State.Runs()))
	e.counter("instance_restarts_total", "Restarts of the instance since its container was created.",
		float64(i.Restarts))
	if s, ok := stats[i.Container]; ok {
		e.gauge("instance_cpu_cores", "CPU cores used by the instance, sampled over 250 ms.", s.CPUPercent/100)
		e.gauge("instance_memory_bytes", "Memory used by the instance.", float64(s.MemoryBytes))
	}
}

// withUsage returns the nodes to query for container usage: those that run instances. It skips nodes on WAN links,
// which may be metered.
func withUsage(nodes []topology.Node, instances []workload.InstanceStatus) []topology.Node {
	runs := map[string]bool{}
	for _, i := range instances {
		runs[i.Node] = runs[i.Node] || i.State.Runs()
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool {
		return !runs[n.ID] || n.Lost() || n.Link == "wan"
	})
}
