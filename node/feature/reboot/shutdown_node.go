package reboot

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// order is a node's part of its plan during a shutdown.
type order struct {
	ID string `json:"id"`
	// Boot is the only boot in which the other fields apply. It is empty once the masters are back.
	Boot string `json:"boot,omitempty"`
	// Stop lists the services to stop, as APP/SERVICE. Their jobs finish their runs first, unless StopAll is set.
	Stop    []string `json:"stop,omitempty"`
	StopAll bool     `json:"stop_all,omitempty"`
	// Spare lists the IDs of instances that stay as they are.
	Spare []string `json:"spare,omitempty"`
	// PowerOffIn counts from when the node gets the order. A later order can only bring the time forward.
	PowerOffIn topology.Duration `json:"power_off_in,omitempty"`
}

// confirmation is a node's part of its report while it has an order.
type confirmation struct {
	ID string `json:"id"`
	// Boot is that of the order if the order applies, and otherwise empty.
	Boot string `json:"boot,omitempty"`
}

// switcher carries out a node's orders.
type switcher struct {
	node    *feature.Node
	boot    func() string
	changed chan struct{}

	mu sync.Mutex
	// due is when to power off for the shutdown with the ID id. It is zero without an order for this boot.
	id  string
	due time.Time
}

func serveShutdownNode(n *feature.Node, boot func() string) {
	s := &switcher{node: n, boot: boot, changed: make(chan struct{}, 1)}
	n.EditPlan(s.withStops)
	n.OnPlan(shutdownName, s.apply)
	n.OnContestedPlan(shutdownName, s.apply)
	n.Go(s.run)
}

// read decodes an order, and keeps only its ID if it is for another boot. An unreadable order counts as none.
func (s *switcher) read(part json.RawMessage) order {
	var o order
	if json.Unmarshal(part, &o) != nil {
		return order{}
	}
	if o.Boot != s.boot() {
		return order{ID: o.ID}
	}
	return o
}

// withStops returns the plan in which the services of its order are stopped.
func (s *switcher) withStops(p workload.Plan) workload.Plan {
	o := s.read(p.Features[shutdownName])
	if o.Boot == "" {
		return p
	}
	p.Instances = slices.Clone(p.Instances)
	for at, i := range p.Instances {
		listed := !i.Stopped && slices.Contains(o.Stop, serviceRef(i.App, i.Service))
		if (listed || o.StopAll) && !slices.Contains(o.Spare, i.ID) {
			p.Instances[at].Stopped = true
			p.Instances[at].Finish = i.Gate == workload.GateJob && !o.StopAll
		}
	}
	return p
}

func (s *switcher) apply(part json.RawMessage) {
	o := s.read(part)
	if o.ID == "" {
		s.node.Report(shutdownName, nil)
	} else {
		s.node.Report(shutdownName, confirmation{ID: o.ID, Boot: o.Boot})
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	due := time.Now().Add(time.Duration(o.PowerOffIn))
	switch {
	case o.Boot == "":
		s.due = time.Time{}
	case o.ID != s.id, s.due.IsZero(), due.Before(s.due):
		s.due = due
	}
	s.id = o.ID
	wake.Up(s.changed)
}

// run powers the node off when that is due. After a failure, the node starts it again.
func (s *switcher) run(ctx context.Context) error {
	for {
		wait, err := s.powerOffIfDue()
		if err != nil || !loop.Wait(ctx, s.changed, wait) {
			return err
		}
	}
}

// powerOffIfDue returns how long to wait for the power-off, or 0 if none lies ahead.
func (s *switcher) powerOffIfDue() (time.Duration, error) {
	s.mu.Lock()
	due := s.due
	s.mu.Unlock()
	if due.IsZero() {
		return 0, nil
	}
	if wait := time.Until(due); wait > 0 {
		return wait, nil
	}
	s.node.Logger.Info("powering off, because the cluster shuts down")
	if err := systemctl(s.node, "poweroff"); err != nil {
		return 0, fmt.Errorf("power off: %w", err)
	}
	return 0, nil
}
