package board

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/signal"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology/lean"
)

// maxFailures keeps the node's report within workload.MaxFeatureBytes.
const maxFailures = 50

// board is the node side of the feature. The fields after runs belong to its loop.
type board struct {
	*feature.Node
	signals *signal.Signals
	began   time.Time
	plans   chan workload.Plan // capacity 1
	calls   chan func(context.Context)
	runs    sync.WaitGroup

	plan    workload.Plan
	parts   map[string]part
	entries []*entry
	enabled map[string]bool
	// departed holds the jobs that have left the plan with a run in progress or lost.
	departed []*entry
	// stored is the content of the disk, by rule.
	stored map[string]record
	// receipts holds the latest manual runs, oldest first.
	receipts []*receipt
}

// ServeNode runs the rules in the node's plan.
func ServeNode(n *feature.Node) {
	b := &board{Node: n, began: time.Now(), plans: make(chan workload.Plan, 1), calls: make(chan func(context.Context))}
	b.signals = signal.New(signal.Options{
		Node:    n.ID,
		Changed: func() { wake.Up(n.Changed) },
		Secret:  n.Secret,
		Logger:  n.Logger,
	})
	n.OnWholePlan(func(p workload.Plan) { wake.Latest(b.plans, p) })
	n.Handle(statusCall, b.serveStatus)
	n.Handle(runCall, b.serveRun)
	n.Handle(resultsCall, b.serveResults)
	n.Handle(cancelCall, b.serveCancel)
	n.Go(b.signals.Run)
	n.Go(b.run)
}

func (b *board) run(ctx context.Context) error {
	defer b.runs.Wait()
	b.load()
	b.loadReceipts()
	select {
	case <-b.Runner.Listed(): // an enable rule starts from the state of its container
	case <-ctx.Done():
	}
	var due <-chan time.Time
	for {
		select {
		case p := <-b.plans:
			b.apply(ctx, p)
		case call := <-b.calls:
			call(ctx)
		case <-b.Changed:
		case <-due:
		case <-ctx.Done():
			b.handOver()
			return nil
		}
		due = nil
		if b.plan.Revision > 0 {
			if again := b.step(ctx); again > 0 {
				due = time.After(again)
			}
		}
	}
}

// handOver stores the state of the frequent schedules for the next daemon.
func (b *board) handOver() {
	if b.plan.Revision == 0 { // there are no entries yet, so saving would delete the records
		return
	}
	for _, e := range b.entries {
		e.handOver()
	}
	if err := b.save(); err != nil {
		b.Logger.Warn("cannot store the state of rules", "error", err)
	}
}

// do runs call on the loop, and returns once it has run or ctx is done.
func (b *board) do(ctx context.Context, call func(context.Context)) error {
	done := make(chan struct{})
	select {
	case b.calls <- func(ctx context.Context) { call(ctx); close(done) }:
		<-done
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// load reads the stored records. An older version of them could repeat a run, so it is ignored.
func (b *board) load() {
	stored, err := cache.Load[map[string]record](b.Cache, partName)
	switch {
	case err == nil && !stored.Fallback:
		b.stored = stored.Value
	case !errors.Is(err, cache.ErrNotFound):
		b.Logger.Warn("cannot read the state of rules; missed runs are not made up",
			"error", err, "reason", stored.Reason)
	}
}

// save stores the records if they have changed.
func (b *board) save() error {
	records := map[string]record{}
	for _, e := range slices.Concat(b.entries, b.departed) {
		if !e.Served.IsZero() || !e.Requested.IsZero() || e.Failed != nil || !e.Handover.Served.IsZero() {
			records[e.String()] = e.record
		}
	}
	if len(records)+len(b.stored) == 0 || reflect.DeepEqual(records, b.stored) {
		return nil
	}
	_, err := cache.Save(b.Cache, partName, records)
	if err == nil {
		b.stored = records
	}
	return err
}

// apply updates the entries and the MQTT subscriptions from a plan.
func (b *board) apply(ctx context.Context, p workload.Plan) {
	var parts map[string]part
	if raw := p.Features[partName]; raw != nil {
		if err := json.Unmarshal(raw, &parts); err != nil {
			b.Logger.Error("cannot read the rules in the plan; keeping the previous ones", "error", err)
			parts = b.parts
		}
	}
	old := b.entries
	before := b.plan
	subscriptions := map[string]signal.App{}
	b.plan = p
	b.parts = parts
	b.entries = nil
	for _, app := range slices.Sorted(maps.Keys(parts)) {
		part := parts[app]
		if part.Broker != nil {
			address := signal.Address(p.Network, app, part.Broker)
			subscriptions[app] = signal.App{Signals: part.Signals, Broker: part.Broker, Address: address}
		}
		for _, service := range slices.Sorted(maps.Keys(part.Rules)) {
			for _, r := range part.Rules[service] {
				e := &entry{Ref: Ref{App: app, Service: service, Name: r.Name}}
				sameRule := func(o *entry) bool { return o.Ref == e.Ref && o.def.Do == r.Do }
				if at := slices.IndexFunc(old, sameRule); at >= 0 {
					e = old[at]
				} else {
					// It may be a new app of that name.
					if !slices.ContainsFunc(b.departed, func(o *entry) bool { return o.Ref == e.Ref }) {
						e.record = b.stored[e.String()]
					}
					e.state.On = r.Do == workload.DoEnable && slices.ContainsFunc(b.statuses(e), runs)
				}
				e.define(r, workload.App{Timezone: part.Timezone, Signals: part.Signals})
				if e.state.Served.IsZero() {
					e.state.Served = servedElsewhere(e.Ref, before, p)
				}
				b.entries = append(b.entries, e)
				if r.Do == workload.DoRun && !e.running && !e.Requested.IsZero() && e.rule != nil {
					e.Interrupted = true
					b.start(ctx, e, e.Requested, b.inherited(e.Ref))
				}
			}
		}
	}
	b.findDeparted(old)
	b.failAbandonedRuns()
	b.signals.Set(subscriptions)
}

// servedElsewhere returns the ServedUntil of a job that has arrived with the plan p, or zero. The daemon's first plan
// does not count, because an earlier daemon may have served its due times.
func servedElsewhere(ref Ref, before, p workload.Plan) time.Time {
	of := func(i workload.Instance) bool { return i.App == ref.App && i.Service == ref.Service }
	at := slices.IndexFunc(p.Instances, of)
	if at < 0 || before.Revision == 0 || slices.ContainsFunc(before.Instances, of) {
		return time.Time{}
	}
	return p.Instances[at].ServedUntil
}

// step evaluates the rules, starts the due runs and reports the failures. It returns when to step again, or 0.
func (b *board) step(ctx context.Context) (again time.Duration) {
	facts := rule.Facts{
		Node:   rule.Host{Name: b.plan.Name, Role: string(b.plan.Role), Labels: b.plan.Labels},
		Online: b.Online(),
	}
	clocks := rule.Clocks{Mono: time.Since(b.began)}
	if date, known := b.Clock.Date(); known {
		clocks.Date = date
	}
	enabled := map[string]bool{}
	var due []*entry
	failures, again := b.lostRuns(clocks.Date)
	for _, e := range b.entries {
		e.suspended = b.suspension(e)
		if e.rule != nil && (e.suspended == "" && !b.awaitsData(e) || e.def.Do == workload.DoEnable) {
			facts.Signals = b.values(e.App)
			act, wait := e.step(facts, clocks)
			again = loop.Earlier(again, wait)
			switch service := e.App + "/" + e.Service; {
			case e.def.Do == workload.DoEnable:
				enabled[service] = enabled[service] || e.state.On
			case act && b.busy(e):
				e.skipped++
			case act:
				due = append(due, e)
				e.request()
			}
		}
		if e.suspended == stopped {
			continue
		}
		if f := e.failure(clocks.Mono); f.Error != "" {
			failures = append(failures, f)
		} else {
			failures = append(failures, b.successes(e)...)
		}
	}
	err := b.save()
	for _, e := range due {
		if err != nil && e.rule.Durable() { // it would run again after a power cut
			b.finish(e, workload.RuleRun{
				Start: clocks.Date,
				Error: "not started: cannot store the due time: " + err.Error(),
			})
			wake.Up(b.Changed)
			continue
		}
		b.start(ctx, e, time.Time{}, nil)
	}
	if !maps.Equal(enabled, b.enabled) {
		b.enabled = enabled
		b.Runner.Enable(enabled)
	}
	b.Report(partName, failures[:min(len(failures), maxFailures)])
	return again
}

// values returns the current values of an app's signals. Unknown ones are absent.
func (b *board) values(app string) map[string]any {
	p := b.parts[app]
	values := map[string]any{}
	for name, s := range p.Signals {
		if s.Topic == "" {
			values[name] = cmp.Or(p.Values[name], s.Default)
		}
	}
	maps.Copy(values, b.signals.Values(app))
	return values
}

// Reasons for not evaluating a rule.
const (
	stopped      = "its service is stopped"
	notAvailable = "its service has no ready container"
)

// awaitsData reports whether the rule's service is stopped for its data. Its due times stay open, because it may resume
// on another node.
func (b *board) awaitsData(e *entry) bool {
	return slices.ContainsFunc(b.plan.Instances, func(i workload.Instance) bool {
		return i.App == e.App && i.Service == e.Service && i.Wait != ""
	})
}

// suspension returns why a rule may not act now, or "". A job that waits for its data is not suspended: a
// manual run waits.
func (b *board) suspension(e *entry) string {
	statuses := b.statuses(e)
	active := slices.ContainsFunc(b.plan.Instances, func(i workload.Instance) bool {
		local := func(s workload.InstanceStatus) bool {
			return s.ID == i.ID && s.Why().Code == workload.ReasonStoppedLocally
		}
		sameService := i.App == e.App && i.Service == e.Service
		activeOrWaiting := !i.Stopped || i.Wait != ""
		return sameService && activeOrWaiting && !slices.ContainsFunc(statuses, local)
	})
	switch {
	case !active:
		return stopped
	case e.def.Do == workload.DoExec && !slices.ContainsFunc(statuses, ready):
		return notAvailable
	}
	return ""
}

// statuses returns the local instances of the rule's service, lowest slot first.
func (b *board) statuses(e *entry) (out []workload.InstanceStatus) {
	for _, s := range b.Runner.Statuses() {
		if s.App == e.App && s.Service == e.Service {
			out = append(out, s)
		}
	}
	lean.SortFunc(out, workload.InstanceStatus.Compare)
	return out
}

func runs(s workload.InstanceStatus) bool { return s.PID != 0 }

// ready reports whether a container has finished starting and is not being stopped.
func ready(s workload.InstanceStatus) bool {
	started := s.State == workload.StateRunning && !s.Checked(nil)
	healthKnown := s.State == workload.StateHealthy || s.State == workload.StateUnhealthy
	return runs(s) && !s.Paused && (started || healthKnown)
}

// busy reports whether the rule's previous run is in progress. All run rules of a service share its container.
func (b *board) busy(e *entry) bool {
	return e.running || e.def.Do == workload.DoRun && slices.ContainsFunc(b.entries, func(o *entry) bool {
		return o.running && o.App == e.App && o.Service == e.Service
	})
}
