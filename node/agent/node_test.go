package agent

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// testNode does what its functions say, and nothing where they are nil.
type testNode struct {
	apply       func(workload.Plan) error
	saveEpoch   func(workload.Epoch) error
	setView     func(workload.View)
	setKeyring  func(workload.Keyring)
	removed     func(reason string)
	onEvent     func(kind, message string)
	observeTime func(time.Time)
}

func (n *testNode) Apply(p workload.Plan) error { return n.apply(p) }

func (n *testNode) SaveEpoch(e workload.Epoch) error {
	if n.saveEpoch == nil {
		return nil
	}
	return n.saveEpoch(e)
}

func call[T any](f func(T), x T) {
	if f != nil {
		f(x)
	}
}

func (n *testNode) SetView(v workload.View)       { call(n.setView, v) }
func (n *testNode) SetKeyring(k workload.Keyring) { call(n.setKeyring, k) }
func (n *testNode) Removed(reason string)         { call(n.removed, reason) }
func (n *testNode) ObserveTime(t time.Time)       { call(n.observeTime, t) }

func (n *testNode) OnEvent(kind, message string) {
	if n.onEvent != nil {
		n.onEvent(kind, message)
	}
}

func (*testNode) SetNewestPlan(int64)                        {}
func (*testNode) SetContainers([]workload.Container)         {}
func (*testNode) HeldBackup() *backuprecord.Held             { return nil }
func (*testNode) KeepBackup(int64)                           {}
func (*testNode) Subnets() []string                          { return nil }
func (*testNode) LANs() []string                             { return nil }
func (*testNode) HeldAddresses() []string                    { return nil }
func (*testNode) CheckAddress(context.Context, string) error { return nil }
func (*testNode) Drain(context.Context, workload.Instance)   {}
