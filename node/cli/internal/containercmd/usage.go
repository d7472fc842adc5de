package containercmd

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

// HealthCommand returns `piccolo health`.
func (a *Commands) HealthCommand() kit.Command {
	return kit.Command{
		Path:  "health",
		Usage: "show the health scores of the cluster, its nodes and its apps",
		Help:  "Each score is 100 minus the deductions listed next to it.",
		Flags: []ucli.Flag{kit.StaleFlag()},
		Run:   kit.ShowPage(a.Session, kit.Cached(a.Session, (*client.HTTP).Health), a.healthPage),
	}
}

func (a *Commands) healthPage(w io.Writer, h workload.Health) {
	g := &kit.Grid{Session: a.Session, Head: []string{"KIND", "NAME", "SCORE", "DEDUCTION", "REASON"}}
	add := func(kind string, scores ...workload.Score) {
		for _, s := range scores {
			if len(s.Parts) == 0 {
				g.AddValues(kind, s.Name, s.Score, "", "")
			}
			subject := []any{kind, s.Name, s.Score}
			for _, part := range s.Parts {
				g.AddValues(append(subject, part.Points, part.Reason)...)
				subject = []any{" ", " ", " "}
			}
		}
	}
	add("cluster", h.Cluster)
	add("node", h.Nodes...)
	add("app", h.Apps...)
	g.Write(w)
}

// nodeUsageTable returns a table of the metrics in each node's last heartbeat.
func (a *Commands) nodeUsageTable(nodes []topology.Node) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"NODE", "CPU", "LOAD", "MEMORY", "DISK", "TEMPERATURE", "HEARTBEAT"},
	}
	for _, n := range nodes {
		u := n.Usage
		if u == nil || n.LastHeartbeat == nil {
			g.Add(n.Name, "", "", "", "", "", "")
			continue
		}
		temperature := ""
		if u.Temperature != nil {
			temperature = fmt.Sprintf("%.0f °C", *u.Temperature)
		}
		g.Add(
			n.Name,
			fmt.Sprintf("%.0f%%", u.CPUPercent),
			fmt.Sprintf("%.2f", u.Load1),
			fmt.Sprintf("%d MiB (%.0f%%)", u.MemoryUsed, workload.MemoryPercent(*u)),
			fmt.Sprintf("%.0f%%", u.DiskUsedPercent),
			temperature,
			display.Ago(*n.LastHeartbeat, a.Now()),
		)
	}
	return g
}

// topSince prints the usage history of node, or of all nodes if node is empty.
func (a *Commands) topSince(c *ucli.Context, conn *client.HTTP, node string) error {
	since, err := a.TimeFlag(c, "since")
	if err != nil {
		return err
	}
	last := a.Now().Sub(since).Round(time.Second)
	if last <= 0 {
		return api.Invalidf("flag --since: must be in the past")
	}
	list, err := conn.Usage(c.Context, last)
	if err != nil {
		return err
	}
	list = slices.DeleteFunc(list, func(h metrics.UsageHistory) bool {
		return node != "" && h.Name != node && h.Node != node
	})
	if len(list) == 0 {
		return api.NotFoundf("node %q not found", topology.Shorten(node)).
			WithHint("with --since, the argument must be a node; run `piccolo node ls` to list the nodes")
	}
	return a.Print(list, func(w io.Writer) {
		g := &kit.Grid{Session: a.Session, Head: []string{"NODE", "METRIC", "MIN", "MEAN", "MAX", "SINCE", "TREND"}}
		for _, h := range list {
			rows := len(g.Rows)
			for _, name := range metrics.UsageFigures() {
				if cells := MetricCells(name, h.Figures[name]); cells != nil {
					g.Add(slices.Concat([]string{h.Name}, cells, []string{
						display.Ago(h.From, a.Now()),
						Sparkline(h.Figures[name]),
					})...)
				}
			}
			if len(g.Rows) == rows {
				a.Notef("%s: this master received no heartbeats in that period", display.Sanitize(h.Name))
			}
		}
		g.Write(w)
	})
}

// MetricCells returns a metric's display name, minimum, mean and maximum, or nil if it has no values.
func MetricCells(name string, values []*float32) []string {
	least, most := math.Inf(1), math.Inf(-1)
	var sum, n float64
	for _, v := range values {
		if v != nil {
			least = min(least, float64(*v))
			most = max(most, float64(*v))
			sum += float64(*v)
			n++
		}
	}
	if n == 0 {
		return nil
	}
	shown := map[string]struct {
		name, format string
		unit         float64
	}{
		"cpu_percent":       {"CPU", "%.0f%%", 1},
		"load1":             {"load", "%.2f", 1},
		"memory_used":       {"memory", "%.0f MiB", 1},
		"disk_used_percent": {"disk", "%.0f%%", 1},
		"temperature":       {"temperature", "%.0f °C", 1},
		"network_received":  {"received", "%.1f KiB/s", 1024},
		"network_sent":      {"sent", "%.1f KiB/s", 1024},
		"disk_written":      {"written", "%.1f KiB/s", 1024},
	}[name]
	cells := []string{shown.name}
	for _, v := range []float64{least, sum / n, most} {
		cells = append(cells, fmt.Sprintf(shown.format, v/shown.unit))
	}
	return cells
}

// sparkWidth is the maximum width of a sparkline in characters.
const sparkWidth = 40

// Sparkline draws the peak of each interval, scaled from 0 to the overall peak. A dot marks an interval without data.
func Sparkline(values []*float32) string {
	const bars = "▁▂▃▄▅▆▇█"
	var peaks []float32
	for stretch := range slices.Chunk(values, max(1, (len(values)+sparkWidth-1)/sparkWidth)) {
		peak := float32(-1)
		for _, v := range stretch {
			if v != nil {
				peak = max(peak, *v, 0)
			}
		}
		peaks = append(peaks, peak)
	}
	var line strings.Builder
	for _, peak := range peaks {
		if peak < 0 {
			line.WriteRune('·')
		} else {
			line.WriteRune([]rune(bars)[int(7*peak/max(slices.Max(peaks), 1e-9)+0.5)])
		}
	}
	return line.String()
}
