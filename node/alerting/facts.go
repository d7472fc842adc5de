package alerting

import (
	"math"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Facts is the environment of a rule's expressions. An unknown metric is NaN, so that threshold comparisons are false.
type Facts struct {
	Nodes     []Node     `expr:"nodes"`
	Apps      []App      `expr:"apps"`
	Instances []Instance `expr:"instances"`
}

// Node is a node as seen by rules. Percentages range from 0 to 100.
type Node struct {
	Name            string            `expr:"name"`
	Role            string            `expr:"role"`
	Status          string            `expr:"status"`
	Labels          map[string]string `expr:"labels"`
	Lost            bool              `expr:"lost"`
	CPU             float64           `expr:"cpu"`
	Load            float64           `expr:"load"`
	Memory          float64           `expr:"memory"`
	MemoryAvailable float64           `expr:"memory_available"` // MiB
	Disk            float64           `expr:"disk"`
	Temperature     float64           `expr:"temperature"`
	Flash           float64           `expr:"flash"` // MB written per day

	id string
}

// App is an app as seen by rules.
type App struct {
	Name   string `expr:"name"`
	State  string `expr:"state"`
	Wanted int    `expr:"wanted"`
	Good   int    `expr:"good"`
}

// Instance is an instance as seen by rules.
type Instance struct {
	App      string  `expr:"app"`
	Service  string  `expr:"service"`
	Node     string  `expr:"node"`
	State    string  `expr:"state"`
	Restarts int     `expr:"restarts"`
	Failures int     `expr:"failures"`
	CPU      float64 `expr:"cpu"`    // percent of one CPU
	Memory   float64 `expr:"memory"` // MiB

	slot, nodeID string
	noData       bool
}

// FactsOf converts the cluster state to Facts. stats is keyed by container ID, and is nil if usage was not collected.
func FactsOf(nodes []topology.Node, apps []workload.AppStatus, instances []workload.InstanceStatus, stats map[string]workload.ContainerStats) Facts {
	var f Facts
	nan, lost := math.NaN(), map[string]bool{}
	for _, n := range nodes {
		if n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		out := Node{
			id: n.ID, Name: n.Name, Role: string(n.Role), Status: string(n.Status), Labels: n.Labels, Lost: n.Lost(),
			CPU: nan, Load: nan, Memory: nan, MemoryAvailable: nan, Disk: nan, Temperature: nan, Flash: nan,
		}
		if u := n.Usage; u != nil && !n.Lost() {
			out.CPU, out.Load, out.Disk, out.Flash = u.CPUPercent, u.Load1, u.DiskUsedPercent, u.FlashMBPerDay
			out.Memory, out.MemoryAvailable = workload.MemoryPercent(*u), float64(u.MemoryAvailable)
			if u.Temperature != nil {
				out.Temperature = *u.Temperature
			}
		}
		f.Nodes, lost[n.ID] = append(f.Nodes, out), n.Lost()
	}
	for _, a := range apps {
		wanted, good := a.Counts()
		f.Apps = append(f.Apps, App{Name: a.Name, State: string(a.State), Wanted: wanted, Good: good})
	}
	for _, i := range instances {
		out := Instance{
			slot: i.Slot, nodeID: i.Node, App: i.App, Service: i.Service, Node: i.NodeName, State: string(i.State), Restarts: i.Restarts, Failures: i.Failures,
			CPU: nan, Memory: nan,
		}
		s, measured := stats[i.Container]
		if measured {
			out.CPU, out.Memory = s.CPUPercent, float64(s.MemoryBytes)/(1<<20)
		}
		out.noData = lost[i.Node] || stats != nil && !measured && i.State.Runs()
		f.Instances = append(f.Instances, out)
	}
	return f
}

// subject is the node, app, instance or cluster that a rule's alert is about.
type subject interface {
	about() about
	// unknown reports whether the subject's metrics are unavailable. Its alerts then stay active.
	unknown() bool
}

type about struct{ key, name, node, app string }

func (n Node) about() about  { return about{key: n.id, name: n.Name, node: n.id} }
func (n Node) unknown() bool { return math.IsNaN(n.CPU) }

func (a App) about() about  { return about{key: a.Name, name: "app " + a.Name, app: a.Name} }
func (a App) unknown() bool { return false }

func (i Instance) about() about {
	name := i.App + "/" + i.Service + "-" + i.slot
	if i.slot == i.nodeID { // a service with one instance per node
		name = i.App + "/" + i.Service + " on " + i.Node
	}
	return about{key: i.App + ":" + i.Service + ":" + i.slot, name: name, node: i.nodeID, app: i.App}
}
func (i Instance) unknown() bool { return i.noData }

// theCluster is the subject of cluster-wide alerts. It is unknown until a newly started master has usage from all live
// nodes.
type theCluster struct{ noData bool }

func (theCluster) about() about    { return about{} }
func (c theCluster) unknown() bool { return c.noData }

// failure is the subject of the alert raised when a rule cannot be evaluated.
type failure struct{}

func (failure) about() about  { return about{key: "@failed"} }
func (failure) unknown() bool { return false }

// subjects returns the elements of the named list, or the cluster if list is empty.
func (f Facts) subjects(list string) []subject {
	switch list {
	case "nodes":
		return asSubjects(f.Nodes)
	case "apps":
		return asSubjects(f.Apps)
	case "instances":
		return asSubjects(f.Instances)
	}
	return []subject{theCluster{slices.ContainsFunc(f.Nodes, func(n Node) bool { return n.unknown() && !n.Lost })}}
}

func asSubjects[T subject](list []T) []subject {
	out := make([]subject, len(list))
	for i, s := range list {
		out[i] = s
	}
	return out
}
