package master

import (
	"context"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/store"
)

// Change is a set of kinds of cluster state that have changed.
type Change uint16

// The kinds of state that a Controller can watch.
const (
	ConfigChanged Change = 1 << iota
	NodesChanged
	ReportsChanged
	AppsChanged
	AlertsChanged
	PlansChanged
	EpochChanged
	// RecordsChanged stands for the records of all features, and PlannedChanged for those that plans may depend on.
	RecordsChanged
	PlannedChanged
	// FeaturesChanged stands for the state that features keep in memory.
	FeaturesChanged
)

// Controller is one part of the control plane. All fields are optional.
type Controller struct {
	// Mirrors are filled before the master serves calls, and are covered by Fresh.
	Mirrors []mirror.Any
	// Run runs on every master until ctx is done. An error stops the control plane.
	Run func(ctx context.Context) error
	// Lead runs on the leader until ctx is done, which marks the end of the term. Its writes must carry the term.
	Lead func(ctx context.Context, term store.Term) error
	// Wake is called on every master after each change of a kind in WakeOn, or of a record in Inputs. It must not
	// block.
	Wake   func()
	WakeOn Change
	Inputs []records.Input
}

// Add adds a controller. It must be called before Run.
func (m *Master) Add(c Controller) {
	m.controllers = append(m.controllers, c)
	m.fresh.Add(c.Mirrors...)
	for _, set := range c.Inputs {
		set.Watch(c.Wake)
	}
}

// RecordOptions returns the options with which a feature opens its records.
func (m *Master) RecordOptions() records.Options {
	return records.Options{Store: m.opts.Store, Masters: m.nodes.Masters, Logger: m.opts.Logger}
}

// AddSet adds the mirror of a feature's records. It must be called before Run.
func (m *Master) AddSet(k records.Kind, set records.Input, table mirror.Any, fence func() store.Op) {
	m.Add(Controller{Mirrors: []mirror.Any{table}})
	change := RecordsChanged
	if !k.Unplanned {
		change |= PlannedChanged
		m.apps.Hooks.Fences = append(m.apps.Hooks.Fences, fence)
	}
	set.Watch(func() { m.Notify(change) })
}

// Store returns this master's member of the store.
func (m *Master) Store() *store.Member { return m.opts.Store }

// BeginRemoval calls [store.Member.BeginRemoval]. If that fails, the removal's own writes report why.
func (m *Master) BeginRemoval(ctx context.Context) {
	if err := m.opts.Store.BeginRemoval(ctx); err != nil {
		m.opts.Logger.Debug("cannot announce a removal", "error", err)
	}
}

// builtinControllers returns the controllers that every master has.
func (m *Master) builtinControllers() []Controller {
	const homes = PlannedChanged | FeaturesChanged
	const status = NodesChanged | ReportsChanged
	signal := func(c chan struct{}) func() { return func() { wake.Up(c) } }
	return []Controller{
		{Mirrors: []mirror.Any{m.plans, m.reports, m.leases, m.alerts, m.keyrings, m.oldKeys}},
		{
			Mirrors: m.apps.Mirrors(),
			Run:     m.apps.Run,
			Lead:    m.apps.Lead,
			Wake:    m.apps.Replan,
			WakeOn:  status | ConfigChanged | homes,
		},
		// Losing a node changes the state of its instances even if no plan changes.
		{Wake: m.apps.Changed, WakeOn: status | homes},
		{Run: m.monitor.Run, Lead: m.monitor.Lead},
		{Lead: m.members.Lead, Wake: m.members.Wake, WakeOn: NodesChanged | ConfigChanged},
		{Mirrors: []mirror.Any{m.history.Mirror()}, Run: m.history.Run},
		{
			Mirrors: []mirror.Any{m.recovery},
			Run:     m.assignBackups,
			Wake:    signal(m.reassignBackups),
			WakeOn:  NodesChanged,
		},
		{Run: m.announceViews, Wake: signal(m.announce), WakeOn: NodesChanged | ConfigChanged | EpochChanged},
		{Run: m.audit.Run},
		{Lead: m.inTerm((*leaderTerm).keepEpoch)},
		{Lead: m.inTerm((*leaderTerm).rotateKeys)},
		{
			Lead:   m.inTerm((*leaderTerm).watchTrouble),
			Wake:   signal(m.trouble),
			WakeOn: status | ConfigChanged | AppsChanged | RecordsChanged | FeaturesChanged,
		},
	}
}

// inTerm adapts a loop of leaderTerm to Controller.Lead.
func (m *Master) inTerm(run func(*leaderTerm, context.Context) error) func(context.Context, store.Term) error {
	return func(ctx context.Context, _ store.Term) error { return run(m.term.Load(), ctx) }
}

// Notify wakes the controllers that watch the given kind of state.
func (m *Master) Notify(change Change) {
	for _, c := range m.controllers {
		if c.WakeOn&change != 0 {
			c.Wake()
		}
	}
}

// ClockStepped wakes all controllers, so that they compute their deadlines again. Call it when the clock has been set.
func (m *Master) ClockStepped() { m.Notify(^Change(0)) }

// mirrors returns all mirrors in the two stages in which they are filled: other records refer to the nodes.
func (m *Master) mirrors() (first, then []mirror.Any) {
	for _, c := range m.controllers {
		then = append(then, c.Mirrors...)
	}
	return []mirror.Any{m.nodes, m.cluster, m.epochs}, then
}
