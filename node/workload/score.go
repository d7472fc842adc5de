package workload

import (
	"cmp"
	"fmt"
	"slices"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Score is a health score: 100 minus the points of its parts, and at least 0.
type Score struct {
	Name  string      `json:"name"`
	Score int         `json:"score"`
	Parts []ScorePart `json:"parts"`
}

// ScorePart is one deduction from a Score.
type ScorePart struct {
	Points int    `json:"points"`
	Reason string `json:"reason"`
}

// Health holds the scores of a cluster, its nodes, and its apps that are not stopped.
type Health struct {
	Cluster Score   `json:"cluster"`
	Nodes   []Score `json:"nodes"`
	Apps    []Score `json:"apps"`
}

func newScore(name string) Score { return Score{Name: name, Score: 100, Parts: []ScorePart{}} }

func (s *Score) deduct(applies bool, points int, format string, args ...any) {
	if applies && points > 0 {
		s.Parts = append(s.Parts, ScorePart{points, fmt.Sprintf(format, args...)})
		s.Score = max(0, s.Score-points)
	}
}

func (s *Score) deductAlerts(alerts []Alert, own func(Alert) bool) {
	for _, a := range alerts {
		s.deduct(own(a), map[Severity]int{SeverityWarning: 10, SeverityError: 25}[a.Severity], "%s", a.Message)
	}
}

// HealthOf scores a cluster. The deductions are listed in docs/monitoring.md.
func HealthOf(cluster string, nodes []topology.Node, apps []AppStatus, alerts []Alert) Health {
	h := Health{Cluster: newScore(cluster), Nodes: []Score{}, Apps: []Score{}}
	alerts = lean.SortedFunc(slices.Values(alerts), func(a, b Alert) int { return cmp.Compare(a.ID, b.ID) })
	for _, n := range nodes {
		if n.Status != topology.StatusPending && n.Status != topology.StatusTerminating {
			h.Nodes = append(h.Nodes, nodeScore(n, alerts))
		}
	}
	for _, a := range apps {
		if a.State != AppStopped {
			h.Apps = append(h.Apps, appScore(a, alerts))
		}
	}
	for _, half := range []struct {
		what   string
		scores []Score
	}{{"nodes", h.Nodes}, {"apps", h.Apps}} {
		lean.SortFunc(half.scores, func(a, b Score) int { return cmp.Compare(a.Name, b.Name) })
		lost := 0
		for _, s := range half.scores {
			lost += 100 - s.Score
		}
		if lost > 0 {
			// Nodes and apps each account for half of the cluster's score. Deductions are rounded up.
			n := len(half.scores)
			points := (lost + 2*n - 1) / (2 * n)
			average := 100 - (lost+n-1)/n
			h.Cluster.deduct(true, points, "the %s have an average score of %d", half.what, average)
		}
	}
	h.Cluster.deductAlerts(alerts, func(a Alert) bool { return a.Node == "" && a.App == "" })
	return h
}

func nodeScore(n topology.Node, alerts []Alert) Score {
	s := newScore(n.Name)
	if n.Lost() {
		s.deduct(true, 100, "node is lost")
		return s
	}
	s.deduct(n.Status == topology.StatusNotReady, 40, "node is NotReady: %s", n.Reasons)
	if u := n.Usage; u != nil {
		memory := MemoryPercent(*u)
		s.deduct(memory > 90, 10, "memory usage is %.0f%%", memory)
		s.deduct(u.DiskUsedPercent > 90, 10, "disk usage is %.0f%%", u.DiskUsedPercent)
		s.deduct(u.CPUPercent > 90, 10, "CPU usage is %.0f%%", u.CPUPercent)
	}
	s.deductAlerts(alerts, func(a Alert) bool { return a.Node == n.ID && a.App == "" })
	return s
}

// MemoryPercent returns a node's memory usage, from 0 to 100.
func MemoryPercent(u topology.Usage) float64 {
	return 100 * float64(u.MemoryUsed) / float64(max(1, u.MemoryUsed+u.MemoryAvailable))
}

func appScore(a AppStatus, alerts []Alert) Score {
	s := newScore(a.Name)
	wanted, good := a.Counts()
	s.deduct(good < wanted, (100*(wanted-good)+wanted-1)/max(1, wanted), "%d of %d instances are ready", good, wanted)
	s.deductAlerts(alerts, func(alert Alert) bool { return alert.App == a.Name })
	return s
}

// Counts returns the app's desired and ready instance counts.
func (s AppStatus) Counts() (wanted, good int) {
	for _, service := range s.Services {
		wanted += service.Wanted
		good += service.Good
	}
	return wanted, good
}
