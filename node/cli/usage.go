package cli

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
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) healthCommand() command {
	return command{
		path: "health", usage: "show the health scores of the cluster, its nodes and its apps",
		help:  "Each score is 100 minus the deductions listed next to it.",
		flags: []ucli.Flag{staleFlag()},
		run:   showPage(a, cached(a, (*client.HTTP).Health), a.healthPage),
	}
}

func (a *app) healthPage(w io.Writer, h workload.Health) {
	g := &grid{app: a, head: []string{"KIND", "NAME", "SCORE", "DEDUCTION", "REASON"}}
	add := func(kind string, scores ...workload.Score) {
		for _, s := range scores {
			if len(s.Parts) == 0 {
				g.addValues(kind, s.Name, s.Score, "", "")
			}
			subject := []any{kind, s.Name, s.Score}
			for _, part := range s.Parts {
				g.addValues(append(subject, part.Points, part.Reason)...)
				subject = []any{" ", " ", " "}
			}
		}
	}
	add("cluster", h.Cluster)
	add("node", h.Nodes...)
	add("app", h.Apps...)
	g.write(w)
}

// nodeUsageTable returns a table of the metrics in each node's last heartbeat.
func (a *app) nodeUsageTable(nodes []topology.Node) *grid {
	g := &grid{app: a, head: []string{"NODE", "CPU", "LOAD", "MEMORY", "DISK", "TEMPERATURE", "HEARTBEAT"}}
	for _, n := range nodes {
		u := n.Usage
		if u == nil || n.LastHeartbeat == nil {
			g.add(n.Name, "", "", "", "", "", "")
			continue
		}
		temperature := ""
		if u.Temperature != nil {
			temperature = fmt.Sprintf("%.0f °C", *u.Temperature)
		}
		g.add(n.Name, fmt.Sprintf("%.0f%%", u.CPUPercent), fmt.Sprintf("%.2f", u.Load1), fmt.Sprintf("%d MiB (%.0f%%)", u.MemoryUsed, workload.MemoryPercent(*u)),
			fmt.Sprintf("%.0f%%", u.DiskUsedPercent), temperature, ago(*n.LastHeartbeat, a.now()))
	}
	return g
}

// topSince prints the usage history of node, or of all nodes if node is empty.
func (a *app) topSince(c *ucli.Context, conn *client.HTTP, node string) error {
	since, err := a.timeFlag(c, "since")
	if err != nil {
		return err
	}
	last := a.now().Sub(since).Round(time.Second)
	if last <= 0 {
		return api.Invalidf("flag --since: must be in the past")
	}
	list, err := conn.Usage(c.Context, last)
	if err != nil {
		return err
	}
	if list = slices.DeleteFunc(list, func(h workload.UsageHistory) bool { return node != "" && h.Name != node && h.Node != node }); len(list) == 0 {
		return api.NotFoundf("node %q not found", topology.Shorten(node)).WithHint("with --since, the argument must be a node; run `piccolo node ls` to list the nodes")
	}
	return a.print(list, func(w io.Writer) {
		g := &grid{app: a, head: []string{"NODE", "METRIC", "MIN", "MEAN", "MAX", "SINCE", "TREND"}}
		for _, h := range list {
			rows := len(g.rows)
			for _, name := range workload.UsageFigures() {
				if cells := metricCells(name, h.Figures[name]); cells != nil {
					g.add(slices.Concat([]string{h.Name}, cells, []string{ago(h.From, a.now()), sparkline(h.Figures[name])})...)
				}
			}
			if len(g.rows) == rows {
				a.notef("%s: this master received no heartbeats in that period", sanitize(h.Name))
			}
		}
		g.write(w)
	})
}

// metricCells returns a metric's display name, minimum, mean and maximum, or nil if it has no values.
func metricCells(name string, values []*float32) []string {
	least, most, sum, n := math.Inf(1), math.Inf(-1), 0.0, 0.0
	for _, v := range values {
		if v != nil {
			least, most, sum, n = min(least, float64(*v)), max(most, float64(*v)), sum+float64(*v), n+1
		}
	}
	if n == 0 {
		return nil
	}
	shown := map[string]struct {
		name, format string
		unit         float64
	}{
		"cpu_percent": {"CPU", "%.0f%%", 1}, "load1": {"load", "%.2f", 1}, "memory_used": {"memory", "%.0f MiB", 1}, "disk_used_percent": {"disk", "%.0f%%", 1},
		"temperature": {"temperature", "%.0f °C", 1}, "network_received": {"received", "%.1f KiB/s", 1024}, "network_sent": {"sent", "%.1f KiB/s", 1024},
		"disk_written": {"written", "%.1f KiB/s", 1024},
	}[name]
	cells := []string{shown.name}
	for _, v := range []float64{least, sum / n, most} {
		cells = append(cells, fmt.Sprintf(shown.format, v/shown.unit))
	}
	return cells
}

// sparkWidth is the maximum width of a sparkline in characters.
const sparkWidth = 40

// sparkline draws the peak of each interval, scaled from 0 to the overall peak. A dot marks an interval without data.
func sparkline(values []*float32) string {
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
