package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

const (
	bulkMB  = 200
	bulkRow = "protected volume on cards: bulk write"
	// bulkRuns limits the samples.
	bulkRuns = 5
	// idleSeconds is how long the cards must be quiet. A copy waits three seconds before it turns to its backlog.
	idleSeconds = 5

	// findData sets the variable data to the directory of an idleApp's volume. It takes the app's name.
	findData = `container=$(podman ps -q --filter label=io.piccolo.app=%s)
data=/proc/$(podman inspect --format '{{.State.Pid}}' $container)/root/data
`
)

// bulkTrial measures bulk writes of one size. Every write leaves a new file.
type bulkTrial struct {
	volumes
	row, app        string
	megabytes, runs int
}

// bulkCost counts the work of one sub's card and disk server.
type bulkCost struct {
	flushes, written uint64
	cpu              time.Duration
}

func (c bulkCost) since(before bulkCost) bulkCost {
	return bulkCost{flushes: c.flushes - before.flushes, written: c.written - before.written, cpu: c.cpu - before.cpu}
}

// bulkSample is one bulk write. Its costs are by board: until the write was synced, and until the cards were idle.
type bulkSample struct {
	rate          float64
	synced, total map[string]bulkCost
}

func measureBulk(ctx context.Context, s *session, c *cluster) error {
	runs := min(s.opts.runs, bulkRuns)
	return bulkTrial{volumes: volumes{c}, row: bulkRow, app: "bulk", megabytes: bulkMB, runs: runs}.measure(ctx)
}

func measureLargeBulk(ctx context.Context, _ *session, c *cluster) error {
	return bulkTrial{volumes: volumes{c}, row: bulkRow + " of 2 GB", app: "large", megabytes: 2000, runs: 1}.measure(ctx)
}

func (t bulkTrial) measure(ctx context.Context) error {
	if err := postgres.LoadImage(ctx, t.lab, t.lab.Hosts[1:]); err != nil {
		return err
	}
	protection := fmt.Sprintf("{copies: 1, size: %dm}", 2*t.runs*t.megabytes+bulkMB)
	if err := t.deployIdle(ctx, t.app, onSubs, protection); err != nil {
		return err
	}
	if err := t.compareWithPlain(ctx); err != nil {
		return err
	}
	failover := newFigure(t.cluster, t.row+", then the writer is lost → the service starts elsewhere", "s", atMost(3, "≤ 3 s"))
	defer failover.add(t.s)
	for range t.runs {
		took, err := t.loseWriter(ctx)
		if err != nil {
			return err
		}
		failover.sample(took)
	}
	return t.awaitIdleCards(ctx)
}

// holders waits until the volume is protected, and returns its writer and its copy.
func (t bulkTrial) holders(ctx context.Context) (writer, mirror string, err error) {
	holders, err := postgres.Database{Lab: t.lab, App: t.app}.Protected(ctx, waitLimit)
	if err != nil {
		return "", "", err
	}
	return holders[0], holders[1], nil
}

// compareWithPlain writes to a plain and a protected volume of the same board in turn, so that both see the same load.
func (t bulkTrial) compareWithPlain(ctx context.Context) error {
	writer, mirror, err := t.holders(ctx)
	if err != nil {
		return err
	}
	plainApp := t.app + "-plain"
	if err := t.deployIdle(ctx, plainApp, "node.hostname=="+writer, "{}"); err != nil {
		return err
	}
	var plainRates []float64
	var samples []bulkSample
	for range t.runs {
		plain, err := t.sample(ctx, writer, plainApp)
		if err != nil {
			return err
		}
		protected, err := t.sample(ctx, writer, t.app)
		if err != nil {
			return err
		}
		plainRates = append(plainRates, plain.rate)
		samples = append(samples, protected)
	}

	ratio := newFigure(t.cluster, t.row+", against a plain volume", "%", atLeast(80, "≥ 80 %"))
	rate := newFigure(t.cluster, t.row, "MB/s", none)
	for i, sample := range samples {
		ratio.value(100 * sample.rate / plainRates[i])
		rate.value(sample.rate)
	}
	ratio.note("%.0f and %.0f MB/s", median(rate.Samples), median(plainRates))
	ratio.add(t.s)
	rate.add(t.s)
	t.addCosts(writer, mirror, samples)
	return nil
}

func (t bulkTrial) addCosts(writer, mirror string, samples []bulkSample) {
	add := func(name, unit string, p promise, total func(bulkSample) float64) {
		f := newFigure(t.cluster, t.row+", "+name, unit, p)
		for _, sample := range samples {
			f.value(total(sample) / float64(t.megabytes))
		}
		f.add(t.s)
	}
	add("bytes written by the copy until the data is synced", "times", atMost(1.2, "≤ 1.2 times"),
		func(s bulkSample) float64 { return float64(s.synced[mirror].written) / 1e6 })
	for _, holder := range []struct {
		role, board      string
		flushes, written promise
	}{
		{"copy", mirror, atMost(0.6, "≤ 0.6 per MB"), atMost(2.2, "≤ 2.2 times")},
		{"writer", writer, none, none},
	} {
		add("bytes written by the "+holder.role, "times", holder.written,
			func(s bulkSample) float64 { return float64(s.total[holder.board].written) / 1e6 })
		add("flushes of the "+holder.role, "per MB", holder.flushes,
			func(s bulkSample) float64 { return float64(s.total[holder.board].flushes) })
		add("CPU time of the "+holder.role, "ms per MB", none,
			func(s bulkSample) float64 { return float64(s.total[holder.board].cpu.Milliseconds()) })
	}
}

func (t bulkTrial) sample(ctx context.Context, board, app string) (sample bulkSample, err error) {
	if err := t.awaitIdleCards(ctx); err != nil {
		return sample, err
	}
	before, err := t.costsSince(nil)
	if err != nil {
		return sample, err
	}
	if sample.rate, err = t.bulkWrite(ctx, board, app, t.megabytes); err != nil {
		return sample, err
	}
	if sample.synced, err = t.costsSince(before); err != nil {
		return sample, err
	}
	if err := t.awaitIdleCards(ctx); err != nil {
		return sample, err
	}
	sample.total, err = t.costsSince(before)
	return sample, err
}

// costsSince returns the subs' counters, minus the earlier ones.
func (v volumes) costsSince(before map[string]bulkCost) (map[string]bulkCost, error) {
	costs := map[string]bulkCost{}
	for _, b := range v.subs() {
		pid, err := lab.Process(b.init, "piccolo", "disk")
		if err != nil {
			return nil, err
		}
		server, err := processStat(pid)
		if err != nil {
			return nil, err
		}
		now := bulkCost{flushes: b.card.flushes.Load(), written: b.card.written.Load(), cpu: server.cpu}
		costs[b.Name] = now.since(before[b.Name])
	}
	return costs, nil
}

// awaitIdleCards returns when the subs have written next to nothing for idleSeconds.
func (v volumes) awaitIdleCards(ctx context.Context) error {
	const idleBytes, maxSeconds = 1 << 20, 900
	var written []uint64 // by second
	for range maxSeconds {
		var sum uint64
		for _, b := range v.subs() {
			sum += b.card.written.Load()
		}
		if n := len(written); n >= idleSeconds && sum-written[n-idleSeconds] < idleBytes {
			return nil
		}
		written = append(written, sum)
		if err := lab.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
	return errors.New("the cards do not become idle")
}

// loseWriter pulls the writer's cable right after a bulk write, because a card's model would not outlast a power cut. It
// returns the time until the service has started on the copy's board, where the file must be intact.
func (t bulkTrial) loseWriter(ctx context.Context) (time.Duration, error) {
	if err := t.awaitIdleCards(ctx); err != nil {
		return 0, err
	}
	writer, mirror, err := t.holders(ctx)
	if err != nil {
		return 0, err
	}
	if _, err := t.bulkWrite(ctx, writer, t.app, t.megabytes); err != nil {
		return 0, err
	}
	// A board could not keep the log in its memory.
	const uncache = `for f in /var/lib/piccolo/disks/*/log/*.segment; do dd if=$f iflag=nocache count=0 status=none; done`
	if err := t.shell(ctx, mirror, uncache); err != nil {
		return 0, err
	}
	if err := t.lab.Do(ctx, "unplug", writer); err != nil {
		return 0, err
	}
	lost := time.Now()
	started, err := t.awaitStart(ctx, mirror)
	if err != nil {
		return 0, err
	}

	var sums []string
	for _, board := range []string{writer, mirror} {
		script := fmt.Sprintf(findData, t.app) + `cksum <$(ls $data/* | tail -1)`
		sum, err := t.lab.Run(ctx, nil, "exec", board, "--", "sh", "-ec", script)
		if err != nil {
			return 0, err
		}
		sums = append(sums, strings.TrimSpace(sum))
	}
	if len(slices.Compact(sums)) > 1 {
		return 0, fmt.Errorf("the file differs after the failover: %q", sums)
	}
	if err := t.lab.Do(ctx, "plug", writer); err != nil {
		return 0, err
	}
	return started.Sub(lost), t.master().NodeReady(ctx, waitLimit, writer)
}

// awaitStart returns when the app's container has started on a board. It asks rarely, to leave the CPU to that start.
func (t bulkTrial) awaitStart(ctx context.Context, board string) (started time.Time, err error) {
	script := fmt.Sprintf(findData, t.app) + `podman inspect --format '{{.State.StartedAt.UnixNano}}' $container`
	if err := lab.Sleep(ctx, 3*time.Second); err != nil {
		return started, err
	}
	err = poll(ctx, "the service runs on "+board, time.Second, func() (bool, error) {
		out, err := t.lab.Run(ctx, nil, "exec", board, "--", "sh", "-ec", script)
		var nanoseconds int64
		if err == nil {
			_, err = fmt.Sscan(out, &nanoseconds)
		}
		started = time.Unix(0, nanoseconds)
		return err == nil, err
	})
	return started, err
}

// bulkWrite writes and syncs a new file on the volume of an idleApp, and returns the rate in MB/s.
func (v volumes) bulkWrite(ctx context.Context, board, app string, megabytes int) (float64, error) {
	// Random data cannot be compressed. It is generated first, so that only the write is timed, and repeats after 200 MB.
	const script = findData + `head -c %dMB /dev/urandom >/tmp/random
began=$(date +%%s%%N)
for _ in $(seq %d); do cat /tmp/random; done >$data/$began
sync $data/$began
echo $(($(date +%%s%%N) - began))
rm /tmp/random`
	out, err := v.lab.Run(ctx, nil, "exec", board, "--", "sh", "-ec", fmt.Sprintf(script, app, bulkMB, megabytes/bulkMB))
	if err != nil {
		return 0, err
	}
	took, err := time.ParseDuration(strings.TrimSpace(out) + "ns")
	if err != nil {
		return 0, err
	}
	return float64(megabytes) / took.Seconds(), nil
}
