package daemon

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// statsTime bounds a scrape's question for the figures of containers. A node that is slower leaves its own without them.
const statsTime = 3 * time.Second

// clusterCollector tells every node, app and instance. Each master tells the same.
type clusterCollector struct{ m *master.Master }

// Describe names nothing: which figures there are depends on the cluster.
func (clusterCollector) Describe(chan<- *prometheus.Desc) {}

// emitter sends figures that have the same labels.
type emitter struct {
	to     chan<- prometheus.Metric
	labels prometheus.Labels
}

// send takes further labels as pairs of name and value.
func (e emitter) send(kind prometheus.ValueType, name, help string, value float64, more ...string) {
	labels := prometheus.Labels{}
	maps.Copy(labels, e.labels)
	for i := 0; i < len(more); i += 2 {
		labels[more[i]] = more[i+1]
	}
	if m, err := prometheus.NewConstMetric(prometheus.NewDesc("piccolo_"+name, help, nil, labels), kind, value); err == nil { // else a label is no UTF-8
		e.to <- m
	}
}

func (e emitter) gauge(name, help string, value float64, more ...string) {
	e.send(prometheus.GaugeValue, name, help, value, more...)
}

func (e emitter) counter(name, help string, value float64) {
	e.send(prometheus.CounterValue, name, help, value)
}

// Collect reads every figure.
func (c clusterCollector) Collect(ch chan<- prometheus.Metric) {
	nodes, apps, alerts := c.m.Nodes(), c.m.Apps().Apps(), c.m.Alerts()
	for _, n := range nodes {
		nodeMetrics(emitter{ch, prometheus.Labels{"node": n.Name}}, n)
	}
	for _, a := range apps {
		for _, s := range a.Services {
			e := emitter{ch, prometheus.Labels{"app": a.Name, "service": s.Name}}
			e.gauge("service_instances_wanted", "Instances that a service is to have; 0 while its app is stopped.", float64(s.Wanted)*truth(a.State != workload.AppStopped))
			e.gauge("service_instances_good", "Instances of a service that are well.", float64(s.Good))
		}
	}
	instances := c.m.Apps().Instances("")
	stats := c.stats(nodes, instances)
	for _, i := range instances {
		instanceMetrics(emitter{ch, prometheus.Labels{"app": i.App, "service": i.Service, "slot": i.Slot, "node": i.NodeName, "container": i.ID}}, i, stats)
	}
	e, standing := emitter{to: ch}, map[workload.Severity]int{}
	for _, a := range alerts {
		standing[a.Severity]++
	}
	for _, s := range []workload.Severity{workload.SeverityInfo, workload.SeverityWarning, workload.SeverityError} {
		e.gauge("alerts", "Alerts that stand.", float64(standing[s]), "severity", string(s))
	}
	health := workload.HealthOf(c.m.Topology().Name, nodes, apps, alerts)
	for kind, scores := range map[string][]workload.Score{"cluster": {health.Cluster}, "node": health.Nodes, "app": health.Apps} {
		for _, s := range scores {
			e.gauge("health_score", "From 0 to 100; `piccolo health` shows its parts.", float64(s.Score), "kind", kind, "name", s.Name)
		}
	}
}

func nodeMetrics(e emitter, n topology.Node) {
	e.gauge("node_info", "1, with the role and the version of a node.", 1, "role", string(n.Role), "version", n.Version)
	e.gauge("node_up", "1 while a master reaches the node.", truth(!n.Lost()))
	e.gauge("node_ready", "1 while the node is Ready.", truth(n.Status == topology.StatusReady))
	u := n.Usage
	if u == nil || n.Lost() {
		return
	}
	e.gauge("node_cpu_ratio", "How busy all processors of a node are, from 0 to 1.", u.CPUPercent/100)
	e.gauge("node_load1", "A node's load of the last minute.", u.Load1)
	e.gauge("node_memory_used_bytes", "Memory that a node uses.", float64(u.MemoryUsed)*(1<<20))
	e.gauge("node_memory_available_bytes", "Memory that is left on a node.", float64(u.MemoryAvailable)*(1<<20))
	e.gauge("node_disk_used_ratio", "How full the disk of a node's data directory is, from 0 to 1.", u.DiskUsedPercent/100)
	e.gauge("node_uptime_seconds", "Time since a node's board started.", float64(u.UptimeSeconds))
	e.counter("node_network_received_bytes_total", "Bytes that a node has received since its board started.", float64(u.NetworkReceived))
	e.counter("node_network_sent_bytes_total", "Bytes that a node has sent since its board started.", float64(u.NetworkSent))
	e.counter("node_disk_written_bytes_total", "Bytes that a node has written to its disks since its board started.", float64(u.DeviceWritten))
	if u.Temperature != nil {
		e.gauge("node_temperature_celsius", "The temperature of a node's board.", *u.Temperature)
	}
}

func instanceMetrics(e emitter, i workload.InstanceStatus, stats map[string]workload.ContainerStats) {
	e.gauge("instance_state", "1, with the state of an instance.", 1, "state", string(i.State))
	e.gauge("instance_running", "1 while an instance runs.", truth(i.State.Runs()))
	e.counter("instance_restarts_total", "Restarts of an instance since its container was made.", float64(i.Restarts))
	if s, ok := stats[i.Container]; ok {
		e.gauge("instance_cpu_cores", "Processors that an instance keeps busy, measured for a quarter of a second.", s.CPUPercent/100)
		e.gauge("instance_memory_bytes", "Memory that an instance uses.", float64(s.MemoryBytes))
	}
}

// stats asks the nodes that run instances, all at once. Those on a link that is paid by volume are spared.
func (c clusterCollector) stats(nodes []topology.Node, instances []workload.InstanceStatus) map[string]workload.ContainerStats {
	ctx, cancel := context.WithTimeout(context.Background(), statsTime)
	defer cancel()
	runs := map[string]bool{}
	for _, i := range instances {
		runs[i.Node] = runs[i.Node] || i.State.Runs()
	}
	var mu sync.Mutex
	var all sync.WaitGroup
	out := map[string]workload.ContainerStats{}
	for _, n := range nodes {
		if runs[n.ID] && !n.Lost() && n.Link != "wan" {
			all.Go(func() {
				stats, _ := c.m.ContainerStats(ctx, n.ID) // then it has none
				mu.Lock()
				defer mu.Unlock()
				maps.Copy(out, stats)
			})
		}
	}
	all.Wait()
	return out
}
