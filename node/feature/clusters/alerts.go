package clusters

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/workload"
)

const (
	// The alert childLost is raised after childTimeout, which allows for a reboot of the only master of a child.
	childLost    = "ChildClusterLost"
	childTimeout = 5 * time.Minute
	// childAlert is the kind of the alerts that repeat those of a child.
	childAlert = "ChildClusterAlert"
)

// lostChildren returns an alert for each child cluster that is not connected.
func lostChildren(children []workload.ChildCluster) (out []workload.Alert) {
	for _, c := range children {
		if !c.Connected {
			out = append(out, workload.Alert{
				ID:       c.ID,
				Kind:     childLost,
				Cluster:  c.Name,
				Severity: workload.SeverityWarning,
				Message:  "child cluster " + c.Name + " is not connected",
				Hint: "check its power and network, " +
					"or run `piccolo cluster rm " + c.Name + "` if it no longer exists",
			})
		}
	}
	return out
}

// childAlerts returns the alerts of all children.
func (m *manager) childAlerts() (out []workload.Alert) {
	active := m.h.Cluster.Alerts()
	for _, c := range m.children.All() {
		out = append(out, repeated(c.Value.Name, m.liveSummary(c.Key), active)...)
	}
	return out
}

// repeated returns the parent's alerts for a child's summary, given the parent's active alerts. Without a summary, they
// stay as they are, because an unknown state is not a resolved one. An alert that the child has silenced is not raised,
// but stays active.
func repeated(cluster string, s *workload.ClusterSummary, active []workload.Alert) (out []workload.Alert) {
	var ofChild []workload.Alert
	for _, a := range active {
		if a.Kind == childAlert && a.Cluster == cluster {
			a.ID = a.ID[strings.LastIndexByte(a.ID, '-')+1:] // the master adds a prefix
			ofChild = append(ofChild, a)
		}
	}
	if s == nil {
		return ofChild
	}
	seen := map[string]int{}
	for _, a := range s.Alerts[:min(len(s.Alerts), maxSummaryAlerts)] {
		key := a.Node + "\n" + cmp.Or(a.ID, a.RaisedAt.UTC().String()) // a stored summary may have no IDs
		seen[key]++
		id := fmt.Sprintf("%.6x", sha256.Sum256(fmt.Appendln(nil, cluster, key, seen[key])))
		if a.Severity.Rank() < 0 { // from a later release
			a.Severity = workload.SeverityWarning
		}
		switch i := slices.IndexFunc(ofChild, func(o workload.Alert) bool { return o.ID == id }); {
		case i < 0 && a.Silenced:
			continue
		// A measurement in the message must not cause a write each time.
		case i >= 0 && ofChild[i].Severity == a.Severity:
			out = append(out, ofChild[i])
			continue
		}
		a.Message = alerting.WithNode(a.Node, a.Message)
		out = append(out, workload.Alert{
			ID:       id,
			Kind:     childAlert,
			Cluster:  cluster,
			Severity: a.Severity,
			Message:  fmt.Sprintf("cluster %s: %.1000s", cluster, a.Message),
			Hint:     "run `piccolo --cluster " + cluster + " status` for advice",
		})
	}
	return out
}
