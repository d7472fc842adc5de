package usage

import (
	"math"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// sample holds the metrics in the order of workload.UsageFigures. Unknown values are NaN.
type sample [8]float32

// ring holds the mean of each recent step.
type ring struct {
	step time.Duration
	most int
	// The final sample belongs to step number last. counts holds the number of known values in each of its means.
	samples []sample
	last    int
	counts  [len(sample{})]int
}

type node struct {
	rings [3]ring
	// usage is the newest reading and at is its arrival time. Rates are computed between consecutive readings.
	usage topology.Usage
	at    time.Duration
}

// History holds the usage of all nodes. Its times are monotonic durations since an arbitrary fixed moment. The zero
// value is empty and ready to use. It is safe for concurrent use.
type History struct {
	mu    sync.Mutex
	nodes map[string]*node
}

// Record adds the usage from a heartbeat. It ignores duplicate and out-of-order readings.
func (h *History) Record(id string, u topology.Usage, at time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.nodes[id]
	if n == nil {
		if h.nodes == nil {
			h.nodes = map[string]*node{}
		}
		n = &node{rings: [...]ring{{step: 10 * time.Second, most: 360}, {step: time.Minute, most: 1440}, {step: time.Hour, most: 31 * 24}}}
		h.nodes[id] = n
	} else if u.At.Equal(n.usage.At) || at <= n.at {
		return
	}
	nan := float32(math.NaN())
	rate := func(now, before uint64) float32 {
		if n.usage.At.IsZero() || now < before || u.UptimeSeconds < n.usage.UptimeSeconds { // the node has rebooted
			return nan
		}
		return float32(float64(now-before) / (at - n.at).Seconds())
	}
	s := sample{
		float32(u.CPUPercent), float32(u.Load1), float32(u.MemoryUsed), float32(u.DiskUsedPercent), nan,
		rate(u.NetworkReceived, n.usage.NetworkReceived), rate(u.NetworkSent, n.usage.NetworkSent), rate(u.DeviceWritten, n.usage.DeviceWritten),
	}
	if u.Temperature != nil {
		s[4] = float32(*u.Temperature)
	}
	n.usage, n.at = u, at
	for i := range n.rings {
		n.rings[i].add(s, at)
	}
}

func (r *ring) add(s sample, at time.Duration) {
	number := int(at / r.step)
	if len(r.samples) == 0 || number != r.last {
		var unknown sample
		for i := range unknown {
			unknown[i] = float32(math.NaN())
		}
		if len(r.samples) > 0 {
			for range min(number-r.last-1, r.most) {
				r.push(unknown)
			}
		}
		r.push(unknown)
		r.last = number
		clear(r.counts[:])
	}
	mean := &r.samples[len(r.samples)-1]
	for i, v := range s {
		if isNaN(v) {
			continue
		}
		if r.counts[i]++; r.counts[i] == 1 {
			mean[i] = v
		} else {
			mean[i] += (v - mean[i]) / float32(r.counts[i])
		}
	}
}

func (r *ring) push(s sample) {
	if len(r.samples) == r.most {
		r.samples = slices.Delete(r.samples, 0, 1)
	}
	r.samples = append(r.samples, s)
}

func isNaN(v float32) bool { return math.IsNaN(float64(v)) }

// Forget deletes a node's history.
func (h *History) Forget(id string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.nodes, id)
}

// Since returns a node's usage over the last span, at the finest resolution that covers it. The result starts no
// earlier than this master's first reading of the node. now is the wall-clock time that corresponds to at.
func (h *History) Since(id string, span, at time.Duration, now time.Time) workload.UsageHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := workload.UsageHistory{Node: id, From: now, Figures: map[string][]*float32{}}
	n := h.nodes[id]
	if n == nil {
		return out
	}
	r := n.rings[len(n.rings)-1]
	if i := slices.IndexFunc(n.rings[:], func(r ring) bool { return span <= r.step*time.Duration(r.most) }); i >= 0 {
		r = n.rings[i]
	}
	oldest, newest := r.last-len(r.samples)+1, int(at/r.step)
	first := max(oldest, newest-int((span+r.step-1)/r.step)+1)
	out.From, out.StepSeconds = now.Add(time.Duration(first)*r.step-at), int(r.step.Seconds())
	for f, name := range workload.UsageFigures() {
		values := make([]*float32, max(0, newest-first+1))
		for number := first; number <= min(r.last, newest); number++ {
			if v := r.samples[number-oldest][f]; !isNaN(v) && !math.IsInf(float64(v), 0) {
				values[number-first] = &v
			}
		}
		out.Figures[name] = values
	}
	return out
}
