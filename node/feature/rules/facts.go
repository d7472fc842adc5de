package rules

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
)

const (
	// sampleEvery matches the interval of heartbeats. sampleTimeout limits the requests of one sample.
	sampleEvery, sampleTimeout = 10 * time.Second, 5 * time.Second
	// warmUp is the age at which an instance's usage counts.
	warmUp = time.Minute
)

// sample is the latest measurement for the rules that need one. Only the loop replaces it.
type sample struct {
	next  time.Duration
	stats map[string]workload.ContainerStats
	// metrics holds the known metric signals, by APP/NAME.
	metrics map[string]float64
	// since holds the time at which each run of a container was first seen; see runOf.
	since map[string]time.Duration
}

func runOf(i workload.InstanceStatus) string { return fmt.Sprint(i.Container, " ", i.Restarts) }

// measure takes a sample if one is due, and returns the delay until the next one, or 0 if no rule needs any.
func (l *leader) measure(ctx context.Context) time.Duration {
	var wanted bool
	usage := map[string]bool{}
	metrics := map[string]workload.Signal{}
	l.mu.Lock()
	before := l.sample
	for ref, e := range l.entries {
		if !e.active() {
			continue
		}
		usage[ref.App] = usage[ref.App] || e.rule.NeedsStats()
		wanted = wanted || usage[ref.App] || e.rule.Reads("nodes") || e.autoscales()
		for _, name := range e.rule.Signals() {
			if s := e.app.App.Signals[name]; s.Metric != "" {
				metrics[ref.App+"/"+name] = s
				wanted = true
			}
		}
	}
	l.mu.Unlock()
	now := time.Since(l.began)
	if !wanted {
		return 0
	} else if now < before.next {
		return before.next - now
	}
	ctx, cancel := context.WithTimeout(ctx, sampleTimeout)
	defer cancel()
	notRunning := func(i workload.InstanceStatus) bool { return !i.State.Runs() }
	instances := slices.DeleteFunc(l.Cluster.Instances(""), notRunning)
	next := sample{next: now + sampleEvery, since: map[string]time.Duration{}}
	for _, i := range instances {
		next.since[runOf(i)] = now
		if since, ok := before.since[runOf(i)]; ok && now < before.next+warmUp {
			next.since[runOf(i)] = since
		}
	}
	nodes := slices.DeleteFunc(l.Cluster.Nodes(), func(n topology.Node) bool {
		measuredHere := func(i workload.InstanceStatus) bool { return i.Node == n.ID && usage[i.App] }
		return !slices.ContainsFunc(instances, measuredHere)
	})
	var asking sync.WaitGroup
	asking.Go(func() { next.stats = l.Stats(ctx, nodes) })
	next.metrics = l.scrapeAll(ctx, metrics, instances)
	asking.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sample = next
	return max(next.next-time.Since(l.began), passPause)
}

// scrapeAll sums each metric over the running instances of its service. It omits a metric that any of them lacks.
func (l *leader) scrapeAll(ctx context.Context, metrics map[string]workload.Signal,
	instances []workload.InstanceStatus,
) map[string]float64 {
	sums := map[string]float64{}
	var mu sync.Mutex
	var scraping sync.WaitGroup
	for _, i := range instances {
		wanted := map[string]string{}
		for key, s := range metrics {
			if s.Service == i.Service && strings.HasPrefix(key, i.App+"/") {
				wanted[key] = s.Metric
			}
		}
		if len(wanted) == 0 {
			continue
		}
		scraping.Go(func() {
			r, w := io.Pipe()
			defer r.Close()
			scraping.Go(func() {
				request := api.ScrapeRequest{Node: i.Node, Instance: i.ID, To: w}
				_, err := api.Scrape.Run(ctx, l.Router, auth.Admin("rule"), request)
				w.CloseWithError(err)
			})
			values := sumMetrics(r, wanted)
			mu.Lock()
			defer mu.Unlock()
			for key := range wanted {
				value, ok := values[key]
				sums[key] += value
				if !ok {
					sums[key] = math.NaN()
				}
			}
		})
	}
	scraping.Wait()
	for key, sum := range sums {
		if math.IsNaN(sum) || math.IsInf(sum, 0) {
			delete(sums, key)
		}
	}
	return sums
}

// sumMetrics reads the Prometheus text format, and sums each of the wanted metrics over its labels. The result has the
// keys of wanted, and is nil if r fails. Unlike the library's parser, it keeps only one line in memory.
func sumMetrics(r io.Reader, wanted map[string]string) map[string]float64 {
	sums := map[string]float64{}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		for key, metric := range wanted {
			rest, ok := strings.CutPrefix(lines.Text(), metric)
			if !ok || strings.IndexAny(rest, "{ \t") != 0 {
				continue
			}
			fields := append(strings.Fields(rest[strings.LastIndexByte(rest, '}')+1:]), "")
			value, err := strconv.ParseFloat(fields[0], 64)
			sums[key] += value
			if err != nil {
				return nil
			}
		}
	}
	if lines.Err() != nil {
		return nil
	}
	return sums
}

func (e *entry) autoscales() bool {
	service := e.app.App.Service(e.ref.Service)
	return service != nil && service.Autoscale != nil && scales(e.source.Rule)
}

// facts returns a function that gives the facts of a rule, from one view of the cluster. The caller must hold l.mu.
func (l *leader) facts() func(*entry) rule.Facts {
	overview := sync.OnceValues(l.Status().Overview)
	return func(e *entry) (f rule.Facts) {
		service := e.app.App.WithReplicas(e.app.Record.Replicas).Service(e.ref.Service)
		if service == nil || e.rule.When == "" {
			return f
		}
		f.Signals = l.values(e.app.App)
		f.Service.Replicas = service.Replicas
		if !e.rule.NeedsStats() && !e.autoscales() &&
			!slices.ContainsFunc([]string{"nodes", "apps", "instances"}, e.rule.Reads) {
			return f
		}
		apps, instances := overview()
		apps = slices.DeleteFunc(slices.Clone(apps), func(a workload.AppStatus) bool { return a.Name != e.ref.App })
		ofOtherApp := func(i workload.InstanceStatus) bool { return i.App != e.ref.App }
		instances = slices.DeleteFunc(slices.Clone(instances), ofOtherApp)
		f.Cluster = alerting.FactsOf(l.Cluster.Nodes(), apps, instances, l.sample.stats)
		var steady bool
		f.Service, steady = l.sample.usage(*service, instances, e.rule.Do, time.Since(l.began))
		if !steady || e.app.RollingOut() {
			f.Service.CPU = math.NaN()
			f.Service.Memory = math.NaN()
			if e.autoscales() {
				f.Signals = nil
			}
		}
		return f
	}
}

// usage returns a service's mean usage, and whether it has all its instances and none of them is warming up. Replicas
// that fit on no node do not block shrinking, which would otherwise never remove them.
func (s sample) usage(service workload.Service, instances []workload.InstanceStatus,
	do workload.RuleAction, now time.Duration,
) (rule.Service, bool) {
	out := rule.Service{Replicas: service.Replicas}
	steady := true
	all := 0
	running := 0.0
	for _, i := range instances {
		if i.Service != service.Name {
			continue
		}
		all++
		if i.Node == "" && do == workload.DoShrink {
			continue
		}
		since, seen := s.since[runOf(i)]
		steady = steady && i.State.Runs() && seen && now-since >= warmUp
		stats, measured := s.stats[i.Container]
		running++
		out.CPU += stats.CPUPercent
		out.Memory += float64(stats.MemoryBytes) / (1 << 20)
		if !measured {
			out.CPU = math.NaN()
			out.Memory = math.NaN()
		}
	}
	// The averages are NaN without instances.
	out.CPU = math.Round(10*out.CPU/running) / 10
	out.Memory = math.Round(10*out.Memory/running) / 10
	return out, steady && (service.Mode == workload.ModeGlobal || all == service.Replicas)
}
