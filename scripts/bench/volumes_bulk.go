package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	bulkMB = 200
	// bulkRuns limits the samples. Each one leaves a file on bulkVolume.
	bulkRuns   = 5
	bulkVolume = "{copies: 1, size: 1200m, history: 2g}"
	bulkRow    = "protected volume on cards: bulk write"
)

// bulkCost counts the work of one sub's card and disk server.
type bulkCost struct {
	flushes, written uint64
	cpu              time.Duration
}

// bulkSample is one bulk write. Its costs are by board, and include the work that follows the write.
type bulkSample struct {
	rate  float64
	costs map[string]bulkCost
}

// measureBulk writes to a plain and a protected volume of the same board in turn, so that both see the same load.
func measureBulk(ctx context.Context, s *session, c *cluster) error {
	v := volumes{c}
	holders, err := v.deployBulk(ctx)
	if err != nil {
		return err
	}
	writer := holders[0]
	ratio := newFigure(c, bulkRow+", against a plain volume", "%", atLeast(70, "≥ 70 %"))
	rate := newFigure(c, bulkRow, "MB/s", none)
	var plainRates []float64
	var samples []bulkSample
	for range min(s.opts.runs, bulkRuns) {
		plain, err := v.sampleBulk(ctx, writer, "bulk-plain")
		if err != nil {
			return err
		}
		protected, err := v.sampleBulk(ctx, writer, "bulk")
		if err != nil {
			return err
		}
		ratio.value(100 * protected.rate / plain.rate)
		rate.value(protected.rate)
		plainRates = append(plainRates, plain.rate)
		samples = append(samples, protected)
	}
	ratio.note("%.0f and %.0f MB/s", median(rate.Samples), median(plainRates))
	ratio.add(s)
	rate.add(s)
	v.addBulkCosts("writer", writer, samples)
	v.addBulkCosts("copy", holders[1], samples)
	return nil
}

// deployBulk starts the apps with the two volumes, and returns the writer and the copy.
func (v volumes) deployBulk(ctx context.Context) ([]string, error) {
	if err := postgres.LoadImage(ctx, v.lab, v.lab.Hosts[1:]); err != nil {
		return nil, err
	}
	if err := v.deployIdle(ctx, "bulk", onSubs, bulkVolume); err != nil {
		return nil, err
	}
	holders, err := postgres.Database{Lab: v.lab, App: "bulk"}.Protected(ctx, waitLimit)
	if err != nil {
		return nil, err
	}
	return holders, v.deployIdle(ctx, "bulk-plain", "node.hostname=="+holders[0], "{}")
}

func (v volumes) addBulkCosts(role, board string, samples []bulkSample) {
	flushes := newFigure(v.cluster, bulkRow+", flushes of the "+role, "per MB", none)
	written := newFigure(v.cluster, bulkRow+", bytes written by the "+role, "times", none)
	cpu := newFigure(v.cluster, bulkRow+", CPU time of the "+role, "ms per MB", none)
	for _, sample := range samples {
		cost := sample.costs[board]
		flushes.value(float64(cost.flushes) / bulkMB)
		written.value(float64(cost.written) / 1e6 / bulkMB)
		cpu.value(float64(cost.cpu.Milliseconds()) / bulkMB)
	}
	flushes.add(v.s)
	written.add(v.s)
	cpu.add(v.s)
}

func (v volumes) sampleBulk(ctx context.Context, board, app string) (bulkSample, error) {
	before, err := v.settledCosts(ctx)
	if err != nil {
		return bulkSample{}, err
	}
	rate, err := v.bulkWrite(ctx, board, app)
	if err != nil {
		return bulkSample{}, err
	}
	costs, err := v.settledCosts(ctx)
	for name, after := range costs {
		costs[name] = bulkCost{
			flushes: after.flushes - before[name].flushes,
			written: after.written - before[name].written,
			cpu:     after.cpu - before[name].cpu,
		}
	}
	return bulkSample{rate: rate, costs: costs}, err
}

// settledCosts returns the subs' counters once their cards are idle. A copy may still be writing a base.
func (v volumes) settledCosts(ctx context.Context) (map[string]bulkCost, error) {
	const idleBytes = 1 << 20
	costs := map[string]bulkCost{}
	err := poll(ctx, "the cards are idle", time.Second, func() (bool, error) {
		idle := true
		for _, b := range v.subs() {
			pid, err := lab.Process(b.init, "piccolo", "disk")
			if err != nil {
				return false, err
			}
			server, err := processStat(pid)
			if err != nil {
				return false, err
			}
			now := bulkCost{flushes: b.card.flushes.Load(), written: b.card.written.Load(), cpu: server.cpu}
			last, known := costs[b.Name]
			idle = idle && known && now.written-last.written < idleBytes
			costs[b.Name] = now
		}
		return idle, nil
	})
	return costs, err
}

// bulkWrite writes and syncs a new file on the volume of an idleApp, and returns the rate in MB/s.
func (v volumes) bulkWrite(ctx context.Context, board, app string) (float64, error) {
	// Random data cannot be compressed. It is generated first, so that only the write is timed.
	const script = `head -c %dMB /dev/urandom >/tmp/random
data=/proc/$(podman inspect --format '{{.State.Pid}}' $(podman ps -q --filter label=io.piccolo.app=%s))/root/data
began=$(date +%%s%%N)
dd if=/tmp/random of=$data/$began bs=1M conv=fsync status=none
echo $(($(date +%%s%%N) - began))
rm /tmp/random`
	out, err := v.lab.Run(ctx, nil, "exec", board, "--", "sh", "-ec", fmt.Sprintf(script, bulkMB, app))
	if err != nil {
		return 0, err
	}
	took, err := time.ParseDuration(strings.TrimSpace(out) + "ns")
	if err != nil {
		return 0, err
	}
	return bulkMB / took.Seconds(), nil
}
