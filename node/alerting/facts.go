package alerting

import (
	"math"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

// FactsOf converts the cluster state for rules. stats is keyed by container ID, and is nil if usage was not collected.
func FactsOf(
	nodes []topology.Node,
	apps []workload.AppStatus,
	instances []workload.InstanceStatus,
	stats map[string]workload.ContainerStats,
) rule.Cluster {
	var f rule.Cluster
	nan := math.NaN()
	lost := map[string]bool{}
	for _, n := range nodes {
		if n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		out := rule.Node{
			ID: n.ID, Name: n.Name, Role: string(n.Role), Status: string(n.Status), Labels: n.Labels, Lost: n.Lost(),
			CPU: nan, Load: nan, Memory: nan, MemoryAvailable: nan, Disk: nan, Temperature: nan, Flash: nan,
		}
		if u := n.Usage; u != nil && !n.Lost() {
			out.CPU = u.CPUPercent
			out.Load = u.Load1
			out.Disk = u.DiskUsedPercent
			out.Flash = u.FlashMBPerDay
			out.Memory = workload.MemoryPercent(*u)
			out.MemoryAvailable = float64(u.MemoryAvailable)
			if u.Temperature != nil {
				out.Temperature = *u.Temperature
			}
		}
		f.Nodes = append(f.Nodes, out)
		lost[n.ID] = n.Lost()
	}
	for _, a := range apps {
		wanted, good := a.Counts()
		f.Apps = append(f.Apps, rule.App{Name: a.Name, State: string(a.State), Wanted: wanted, Good: good})
	}
	for _, i := range instances {
		out := rule.Instance{
			Slot:     i.Slot,
			NodeID:   i.Node,
			App:      i.App,
			Service:  i.Service,
			Node:     i.NodeName,
			State:    string(i.State),
			Restarts: i.Restarts,
			Failures: i.Failures,
			CPU:      nan,
			Memory:   nan,
			NoRoom:   i.Node == "" && i.Why().Code == workload.ReasonNoRoom || i.Why().Code == workload.ReasonDisplaced,
		}
		s, measured := stats[i.Container]
		if measured {
			out.CPU = s.CPUPercent
			out.Memory = float64(s.MemoryBytes) / (1 << 20)
		}
		out.NoData = lost[i.Node] || stats != nil && !measured && i.State.Runs()
		f.Instances = append(f.Instances, out)
	}
	return f
}

// SecretsOf converts secrets for rules. It omits the secrets that only earlier revisions of an app use.
func SecretsOf(secrets []workload.File, now time.Time) (out []rule.Secret) {
	for _, s := range secrets {
		if s.App == "" || len(s.UsedBy) > 0 {
			out = append(out, rule.Secret{Name: s.Name, Age: now.Sub(s.CreatedAt).Hours() / 24})
		}
	}
	return out
}

// subject is the node, app, instance, secret or cluster that a rule's alert is about.
type subject struct {
	fact                 any
	key, name, node, app string
	// unknown means that the subject's metrics are unavailable. Its alerts then stay active.
	unknown bool
}

// subjects returns the elements of the named list, or the cluster if list is empty.
func subjects(f rule.Cluster, list string) []subject {
	switch list {
	case "nodes":
		return asSubjects(f.Nodes)
	case "apps":
		return asSubjects(f.Apps)
	case "instances":
		return asSubjects(f.Instances)
	case "secrets":
		return asSubjects(f.Secrets)
	}
	return asSubjects([]rule.Cluster{f})
}

func asSubjects[T any](facts []T) (out []subject) {
	for _, fact := range facts {
		switch x := any(fact).(type) {
		case rule.Node:
			out = append(out, subject{fact: x, key: x.ID, name: x.Name, node: x.ID, unknown: math.IsNaN(x.CPU)})
		case rule.App:
			out = append(out, subject{fact: x, key: x.Name, name: "app " + x.Name, app: x.Name})
		case rule.Instance:
			name := x.App + "/" + x.Service + "-" + x.Slot
			if x.Slot == x.NodeID { // a service with one instance per node
				name = x.App + "/" + x.Service + " on " + x.Node
			}
			key := x.App + ":" + x.Service + ":" + x.Slot
			out = append(out, subject{fact: x, key: key, name: name, node: x.NodeID, app: x.App, unknown: x.NoData})
		case rule.Secret:
			out = append(out, subject{fact: x, key: x.Name, name: "secret " + x.Name})
		case rule.Cluster: // unknown until a newly started master has usage from all live nodes
			out = append(out, subject{fact: x, unknown: x.Unheard()})
		}
	}
	return out
}
