package apps

import (
	"fmt"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/topology"
)

// plannable rejects an app that the masters cannot plan, whether it is running or stopped. The size is checked first
// because the other checks may plan the app.
func (m *Manager) plannable(app workload.App) error {
	return firstError(
		app,
		m.withinLimits,
		m.withinPortLimit,
		m.withinAliasLimit,
		m.namesFree,
		m.understood,
		m.Hooks.admit,
	)
}

// maxPorts limits the ports that every node serves. Each port is in every plan and uses two sockets in every daemon.
const maxPorts = 2000

// maxAliasBytes limits the total size of all aliases. They are in every plan, and one plan that is too large for the
// store blocks all others.
const maxAliasBytes = 128 << 10

// withinPortLimit refuses a revision that adds published ports beyond maxPorts.
func (m *Manager) withinPortLimit(app workload.App) error {
	if all, grows := m.totalWith(app, clusterPorts); grows && all > maxPorts {
		return records.Refusef("use smaller ranges, or `network_mode: host` for a service that needs many ports",
			"%w: its apps would publish %d ports on every node: at most %d are allowed",
			topology.ErrClusterFull, all, maxPorts)
	}
	return nil
}

// withinAliasLimit refuses a revision that adds aliases beyond maxAliasBytes.
func (m *Manager) withinAliasLimit(app workload.App) error {
	if all, grows := m.totalWith(app, addressing.AliasBytes); grows && all > maxAliasBytes {
		return records.Refusef("use fewer or shorter aliases, in this app or another",
			"%w: the network aliases of its apps would total %s",
			topology.ErrClusterFull, kibOver(int64(all), maxAliasBytes))
	}
	return nil
}

// totalWith sums measure over all apps as if app were deployed, and reports whether app increases the sum.
func (m *Manager) totalWith(app workload.App, measure func(workload.App) int) (all int, grows bool) {
	var before, others int
	for _, r := range m.apps.All() {
		most := 0
		for _, revision := range m.current(r.Value) {
			most = max(most, measure(revision))
		}
		if r.Key == app.Name {
			before = most
		} else {
			others += most
		}
	}
	own := measure(app)
	return own + others, own > before
}

// clusterPorts counts the ports of an app that every node serves.
func clusterPorts(app workload.App) (n int) {
	for _, s := range app.Services {
		for _, p := range s.Spec.Ports {
			if s.Spec.Everywhere(p) {
				n++
			}
		}
	}
	return n
}

// withinLimits rejects a revision that grows the app or the cluster beyond a limit. An app that is already above a
// limit can still be restarted, updated and scaled down. Stopped apps count because their instances stay in the plans.
func (m *Manager) withinLimits(app workload.App) error {
	nodes := len(m.opts.Nodes.All())
	var before, others workload.Footprint
	for _, r := range m.apps.All() {
		var largest workload.Footprint
		for _, revision := range m.current(r.Value) {
			revision.Revision = app.Revision // the number's digits count toward the size
			largest = largest.Max(revision.Footprint(nodes))
		}
		if r.Key == app.Name {
			before = largest
		} else {
			others = others.Plus(largest)
		}
	}
	own := app.Footprint(nodes)
	all := own.Plus(others)
	more := own.Instances > before.Instances
	larger := own.Bytes > before.Bytes
	const smaller = "use fewer replicas, or move long variables and commands into configs"
	switch {
	case more && own.Instances > workload.MaxAppInstances:
		cause := topology.Invalidf("the app would have %d instances: at most %d are allowed",
			own.Instances, workload.MaxAppInstances)
		return records.Refusef("use fewer replicas", "%w", cause)
	case larger && own.Bytes > workload.MaxAppBytes:
		cause := topology.Invalidf("the definitions of its %d instances would total %s",
			own.Instances, kibOver(own.Bytes, workload.MaxAppBytes))
		return records.Refusef(smaller, "%w", cause)
	case more && all.Instances > workload.MaxClusterInstances:
		return records.Refusef("use fewer replicas, or scale down or remove another app",
			"%w: it would have %d instances: at most %d are allowed",
			topology.ErrClusterFull, all.Instances, workload.MaxClusterInstances)
	case larger && all.Bytes > workload.MaxClusterBytes:
		return records.Refusef(smaller+", in this app or another",
			"%w: the definitions of its instances would total %s",
			topology.ErrClusterFull, kibOver(all.Bytes, workload.MaxClusterBytes))
	}
	return nil
}

func kibOver(size, limit int64) string {
	return fmt.Sprintf("%d KiB: at most %d KiB are allowed", (size+1023)>>10, limit>>10)
}
