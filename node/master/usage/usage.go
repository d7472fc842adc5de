package usage

import (
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

const (
	// maxSubjects limits the memory. A further service gets no history.
	maxSubjects = 200
	// origin is added to all times, so that steps from before this master's start have positive numbers too.
	origin = 32 * 24 * time.Hour
)

// ring holds the mean of one metric in each recent step. Unknown values are NaN.
type ring struct {
	step time.Duration
	most int
	// The final value belongs to step number last, and is the mean of count readings.
	values      []float32
	last, count int
}

// subject is a node or a service.
type subject struct {
	// figures has the rings of each metric, finest first.
	figures map[string][]ring
	// usage is a node's newest reading and at is its arrival time. Rates are computed between consecutive readings.
	usage topology.Usage
	at    time.Duration
}

// History holds the usage of nodes, by ID, of services, as "APP/SERVICE", and of each [Share]. Its times are monotonic
// durations since Began. It is safe for concurrent use.
type History struct {
	Began time.Time

	mu       sync.Mutex
	subjects map[string]*subject
}

// New returns an empty history.
func New(began time.Time) *History { return &History{Began: began, subjects: map[string]*subject{}} }

// subject returns the subject for a key, and creates it if necessary.
func (h *History) subject(key string) *subject {
	if s := h.subjects[key]; s != nil {
		return s
	}
	s := &subject{figures: map[string][]ring{}}
	all := metrics.UsageFigures()
	rings := []ring{
		{step: 10 * time.Second, most: 360},
		{step: time.Minute, most: 1440},
		{step: time.Hour, most: 31 * 24},
	}
	figures := all[:]
	service := strings.Contains(key, "/")
	if service {
		figures = []string{"cpu_percent", "memory_used"}
		rings = rings[1:]
	}
	for _, name := range figures {
		s.figures[name] = slices.Clone(rings)
	}
	if !service || h.admit(key) {
		h.subjects[key] = s
	}
	return s
}

// Retain deletes the history of all other nodes and services.
func (h *History) Retain(keys []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.subjects, func(key string, _ *subject) bool {
		key, node, share := strings.Cut(key, "@")
		return !slices.Contains(keys, key) || share && !slices.Contains(keys, node)
	})
}

// RecordService adds the usage of a service or a share, in percent of one core and in MiB.
func (h *History) RecordService(key string, cpu, memory float64, at time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.subject(key)
	s.add("cpu_percent", cpu, at)
	s.add("memory_used", memory, at)
}

// Record adds the usage from a heartbeat. It ignores duplicate and out-of-order readings.
func (h *History) Record(id string, u topology.Usage, at time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := h.subject(id)
	if n.at != 0 && (u.At.Equal(n.usage.At) || at <= n.at) {
		return
	}
	rate := func(now, before uint64) float64 {
		if n.usage.At.IsZero() || now < before || u.UptimeSeconds < n.usage.UptimeSeconds { // the node has rebooted
			return math.NaN()
		}
		return float64(now-before) / (at - n.at).Seconds()
	}
	temperature := math.NaN()
	if u.Temperature != nil {
		temperature = *u.Temperature
	}
	values := [...]float64{
		u.CPUPercent, u.Load1, float64(u.MemoryUsed), u.DiskUsedPercent, temperature,
		rate(u.NetworkReceived, n.usage.NetworkReceived), rate(u.NetworkSent, n.usage.NetworkSent),
		rate(u.DeviceWritten, n.usage.DeviceWritten),
	}
	n.usage = u
	n.at = at
	for i, name := range metrics.UsageFigures() {
		n.add(name, values[i], at)
	}
}

func (s *subject) add(figure string, value float64, at time.Duration) {
	for i := range s.figures[figure] {
		r := &s.figures[figure][i]
		v := float32(value)
		mean := r.slot(r.number(at))
		if mean == nil || !known(v) {
			continue
		}
		r.count++
		if r.count == 1 {
			*mean = v
		} else {
			*mean += (v - *mean) / float32(r.count)
		}
	}
}

func (r *ring) number(at time.Duration) int { return int((origin + at) / r.step) }

// slot returns the value of a step, and extends the ring to include it. It returns nil if the step is too old.
func (r *ring) slot(number int) *float32 {
	unknown := func(n int) []float32 { return slices.Repeat([]float32{float32(math.NaN())}, n) }
	if len(r.values) == 0 {
		r.last = number - 1
	}
	if n := min(number-r.last, r.most); n > 0 {
		r.values = append(slices.Delete(r.values, 0, max(0, len(r.values)+n-r.most)), unknown(n)...)
		r.last = number
		r.count = 0
	}
	age := r.last - number
	if age >= r.most {
		return nil
	}
	r.values = slices.Insert(r.values, 0, unknown(max(0, age+1-len(r.values)))...)
	return &r.values[len(r.values)-1-age]
}

func known(v float32) bool { return !math.IsNaN(float64(v)) && !math.IsInf(float64(v), 0) }

// Since returns the usage of a node or service over the last span, at the finest resolution that covers it. The result
// starts no earlier than the first reading. now is the wall-clock time that corresponds to at.
func (h *History) Since(key string, span, at time.Duration, now time.Time) metrics.UsageHistory {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := metrics.UsageHistory{Node: key, From: now, Figures: map[string][]*float32{}}
	s := h.subjects[key]
	if s == nil {
		return out
	}
	rings := s.figures["cpu_percent"] // all metrics of a subject cover the same steps
	level := slices.IndexFunc(rings, func(r ring) bool {
		return span <= r.step*time.Duration(r.most) || r.step == time.Hour
	})
	r := rings[level]
	if len(r.values) == 0 {
		return out
	}
	newest := r.number(at)
	first := max(r.last-len(r.values)+1, newest-int((span+r.step-1)/r.step)+1)
	out.From = now.Add(time.Duration(first)*r.step - origin - at)
	out.StepSeconds = int(r.step.Seconds())
	for name, rings := range s.figures {
		r := rings[level]
		values := make([]*float32, max(0, newest-first+1))
		for i, v := range r.values {
			if number := r.last - len(r.values) + 1 + i; number >= first && number <= newest && known(v) {
				values[number-first] = &v
			}
		}
		out.Figures[name] = values
	}
	return out
}
