package placement_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// shuffled is the same situation in another order.
func shuffled(s placement.Situation, seed uint64) placement.Situation {
	r := rand.New(rand.NewPCG(seed, 1))
	s.Targets, s.Boards = slices.Clone(s.Targets), slices.Clone(s.Boards)
	r.Shuffle(len(s.Targets), func(i, j int) { s.Targets[i], s.Targets[j] = s.Targets[j], s.Targets[i] })
	r.Shuffle(len(s.Boards), func(i, j int) { s.Boards[i], s.Boards[j] = s.Boards[j], s.Boards[i] })
	for i := range s.Targets {
		t := &s.Targets[i]
		t.Wanted.Services = slices.Clone(t.Wanted.Services)
		list := t.Wanted.Services
		r.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	}
	for i := range s.Boards {
		b := &s.Boards[i]
		b.Assigned, b.Volumes = slices.Clone(b.Assigned), slices.Clone(b.Volumes)
		r.Shuffle(len(b.Assigned), func(i, j int) { b.Assigned[i], b.Assigned[j] = b.Assigned[j], b.Assigned[i] })
		r.Shuffle(len(b.Volumes), func(i, j int) { b.Volumes[i], b.Volumes[j] = b.Volumes[j], b.Volumes[i] })
	}
	return s
}

// checkInvariants checks what holds for the plans at any time.
func (s *sim) checkInvariants() error {
	exclusive := map[string]int{}
	for _, b := range s.boards {
		if err := b.checkInvariants(s); err != nil {
			return err
		}
		for _, i := range b.plan {
			if i.Exclusive {
				exclusive[i.App+"/"+i.Service+"/"+i.Slot]++
			}
		}
	}
	for slot, n := range exclusive {
		if n > 1 {
			return fmt.Errorf("%d exclusive instances of %s are assigned", n, slot)
		}
	}
	running := map[string]int{}
	for _, b := range s.boards {
		for _, c := range b.runs {
			if c.Exclusive && c.runs() {
				running[c.App+"/"+c.Service+"/"+c.Slot]++
			}
		}
	}
	for slot, n := range running {
		if n > 1 {
			return fmt.Errorf("%d exclusive instances of %s run", n, slot)
		}
	}
	return nil
}

// checkInvariants: nothing is oversubscribed on the board.
func (b *simBoard) checkInvariants(s *sim) error {
	all := placement.Reservable(b.Node)
	var memory int64
	var cpu float64
	ports, devices, slots := map[int]string{}, map[string]string{}, map[string]map[string]bool{}
	for n, i := range b.plan {
		if n > 0 && b.plan[n-1].ID >= i.ID {
			return fmt.Errorf("%s: %s before %s", b.Node.Name, b.plan[n-1].ID, i.ID)
		}
		if !i.Displaced {
			memory += i.Spec.Reservations.Memory
			cpu += i.Spec.Reservations.CPU
		}
		for _, p := range i.Spec.Ports {
			if ports[p.HostPort] != "" {
				return fmt.Errorf("%s: %s and %s have port %d", b.Node.Name, ports[p.HostPort], i.ID, p.HostPort)
			}
			ports[p.HostPort] = i.ID
		}
		for _, d := range i.Spec.Devices { // all services of the test have theirs alone
			if devices[d.Source] != "" {
				return fmt.Errorf("%s: %s and %s have %s", b.Node.Name, devices[d.Source], i.ID, d.Source)
			}
			devices[d.Source] = i.ID
		}
		key := i.App + "/" + i.Service
		if slots[key] == nil {
			slots[key] = map[string]bool{}
		}
		slots[key][i.Slot] = true
		if most := s.mostPerNode(i); most > 0 && len(slots[key]) > most {
			return fmt.Errorf("%s has %d of %s", b.Node.Name, len(slots[key]), key)
		}
	}
	if memory > all.Memory || cpu > all.CPU {
		return fmt.Errorf("%s is oversubscribed: %d bytes of %d, %v CPUs of %v", b.Node.Name, memory, all.Memory, cpu, all.CPU)
	}
	return nil
}

// mostPerNode that any revision of the instance's service allows: it never
// changes in the tests.
func (s *sim) mostPerNode(i workload.Instance) int {
	for _, a := range s.revisions[i.App] {
		for _, svc := range a.Services {
			if svc.Name == i.Service {
				return svc.Placement.MaxPerNode
			}
		}
	}
	return 0
}

// anyApp draws an app whose services have names of their own sort, so that what
// may not change between revisions does not.
func anyApp(t *rapid.T, name string, images []string) workload.App {
	var services []workload.Service
	image := func() string { return rapid.SampledFrom(images).Draw(t, "image") }
	n := rapid.IntRange(0, 4).Draw(t, "replicas")
	has := func(kind string) bool { return rapid.Bool().Draw(t, "has "+kind) }
	if has("front") {
		services = append(services, service("front", image(), n, memory(rapid.Int64Range(0, 300).Draw(t, "memory"))))
	}
	if has("checked") {
		services = append(services, service("checked", image(), n, health, func(s *workload.Service) {
			s.Update.Parallelism = rapid.IntRange(0, 2).Draw(t, "parallelism")
			s.Update.Delay = topology.Duration(rapid.SampledFrom([]time.Duration{0, 10 * time.Second}).Draw(t, "delay"))
			s.Spec.Reservations.CPU = rapid.SampledFrom([]float64{0, 0.5, 1}).Draw(t, "cpu")
		}))
	}
	if has("port") {
		services = append(services, service("port", image(), n, port(rapid.IntRange(80, 81).Draw(t, "port")), health))
	}
	if has("db") {
		services = append(services, service("db", image(), min(n, 2), data("db")))
	}
	if has("one") {
		services = append(services, service("one", image(), 1, exclusive, health, grace(time.Duration(n)*step)))
	}
	if has("agent") {
		services = append(services, service("agent", image(), 0, global, memory(50)))
	}
	if has("few") {
		services = append(services, service("few", image(), n, func(s *workload.Service) { s.Placement.MaxPerNode = 1 }))
	}
	if has("serial") {
		services = append(services, service("serial", image(), 1, func(s *workload.Service) {
			s.Placement.DevicesAlone = true
			s.Spec.Devices = []workload.Device{{Source: "/dev/ttyUSB0"}}
		}))
	}
	if has("roof") {
		services = append(services, service("roof", image(), n, constraint("node.labels.zone", "roof"), memory(200), func(s *workload.Service) {
			s.Placement.Spread = []string{"zone"}
		}))
	}
	if has("near") {
		services = append(services, service("near", image(), 1, pinned("board1"), memory(300), order(workload.OrderStopFirst)))
	}
	for i := range services {
		if other := rapid.SampledFrom(services).Draw(t, "beside").Name; has("company") {
			services[i].Placement.Beside = []string{other}
		}
		if i > 0 && has("dependency") { // on an earlier service, so that there is no cycle
			condition := rapid.SampledFrom([]workload.Condition{workload.ConditionStarted, workload.ConditionHealthy}).Draw(t, "condition")
			dependsOn(rapid.SampledFrom(services[:i]).Draw(t, "depends on").Name, condition)(&services[i])
		}
		services[i].Priority = rapid.SampledFrom([]workload.Priority{"", workload.PriorityLow, workload.PriorityHigh}).Draw(t, "priority")
	}
	return app(name, services...)
}

// anySim draws a cluster.
func anySim(t *rapid.T) *sim {
	var nodes []topology.Node
	for i := range rapid.IntRange(1, 5).Draw(t, "boards") {
		n := board(i+1, rapid.SampledFrom([]int{512, 1024, 2048}).Draw(t, "memory"))
		n.Labels["zone"] = rapid.SampledFrom([]string{"roof", "cellar"}).Draw(t, "zone")
		nodes = append(nodes, n)
	}
	s := newSim(nodes...)
	for _, b := range s.boards {
		if b.Node.ID <= "n-2" {
			b.Devices = []string{"/dev/ttyUSB0"}
		}
	}
	return s
}

var anyImage = []string{"v1", "v2", "v3", "bad-pull", "bad-crash", "bad-health", "bad-hang"}

// happen lets something happen to the cluster.
func (s *sim) happen(t *rapid.T) {
	id := rapid.SampledFrom(slices.Sorted(maps.Keys(s.boards))).Draw(t, "board")
	b := s.boards[id]
	name := rapid.SampledFrom([]string{"a", "b"}).Draw(t, "app")
	switch what := rapid.SampledFrom([]string{"deploy", "lose", "back", "maintain", "resume", "stop", "restart", "remove app", "forget", "deaf", "mute", "label"}).Draw(t, "event"); what {
	case "deploy":
		s.deploy(anyApp(t, name, anyImage))
	case "maintain", "resume":
		if !b.Lost {
			b.Node.Status = topology.StatusReady
			if what == "maintain" {
				b.Node.Status = topology.StatusMaintenance
			}
		}
	case "stop":
		if r, ok := s.records[name]; ok {
			s.halt(name, !r.Stopped)
		}
	case "restart":
		if _, ok := s.records[name]; ok {
			s.restart(name, "front")
		}
	case "remove app":
		s.remove(name)
	default:
		s.befall(t, b, what)
	}
}

// No node is oversubscribed, no exclusive slot runs twice, and the order of the inputs does not matter.
func TestInvariantsHoldAfterRandomEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := anySim(t)
		for range rapid.IntRange(1, 12).Draw(t, "events") {
			s.happen(t)
			for range rapid.IntRange(1, 8).Draw(t, "turns") {
				in := s.situation()
				out := s.turn()
				again := shuffled(in, uint64(len(out.Moves))).Schedule()
				if diff := cmp.Diff(out, again, cmpopts.EquateComparable(topology.NetworkRange{})); diff != "" {
					t.Fatalf("in another order:\n%s", diff)
				}
				if err := s.checkInvariants(); err != nil {
					t.Fatal(err)
				}
			}
		}
	})
}

// Each slot then has one working instance, or a reason why it has none.
func TestScheduleConvergesOnceEventsStop(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		s := anySim(t)
		for range rapid.IntRange(1, 10).Draw(t, "events") {
			s.happen(t)
			s.turns(rapid.IntRange(1, 8).Draw(t, "turns"))
		}
		heal := rapid.Bool().Draw(t, "heal")
		for id, b := range s.boards {
			if heal && b.Lost {
				s.back(id, true)
			}
			if heal {
				b.Node.Status = topology.StatusReady
			}
		}
		s.turns(150)
		for range 3 {
			if out := s.turn(); len(out.Moves) > 0 {
				t.Fatalf("still moves %+v", out.Moves)
			}
		}
		for _, name := range slices.Sorted(maps.Keys(s.records)) {
			if err := s.rests(name); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// rests checks that an app is in its desired state.
func (s *sim) rests(name string) error {
	record, r := s.records[name], s.rollouts[name]
	if record.Stopped {
		return nil
	}
	running := s.revisions[name][r.Revision-1]
	switch r.State {
	case workload.RolloutUpdating, workload.RolloutRollingBack:
		bad := func(svc workload.Service) bool { return strings.HasPrefix(svc.Spec.Image, "bad-") }
		if s.unwell() || r.Good > 0 && slices.ContainsFunc(s.revisions[name][r.Good-1].Services, bad) {
			return nil // it was done while a board was in Maintenance, say
		}
		return fmt.Errorf("%s is still %s: %+v, pending %+v", name, r.State, r, s.last.Pending)
	case workload.RolloutRolledBack:
		running = s.revisions[name][r.Good-1]
	}
	slots := map[string][]*simContainer{}
	s.slots(name, false, slots)
	s.slots(name, true, slots)
	for _, st := range s.last.Pending {
		if key := st.Service + "/" + st.Slot; st.App == name && len(slots[key]) == 0 {
			if slots[key] = []*simContainer{nil}; st.Reason == "" {
				return fmt.Errorf("%s pends without a reason", st.ID)
			}
		}
	}
	return s.restsAs(running, r, slots)
}

// slots adds an app's instances on live boards, or those of lost ones that have
// no replacement.
func (s *sim) slots(app string, lost bool, out map[string][]*simContainer) {
	for _, id := range slices.Sorted(maps.Keys(s.boards)) {
		b := s.boards[id]
		for _, i := range b.plan {
			c := b.runs[i.ID]
			if c == nil {
				c = &simContainer{Instance: i}
			}
			key := i.Service + "/" + i.Slot
			switch {
			case i.App != app || b.Lost != lost:
			case lost && len(out[key]) > 0:
				if first := out[key][0]; first.waiting != nil {
					first.waiting = append(first.waiting, i.ID)
				}
			case lost:
				out[key] = []*simContainer{{Instance: i, waiting: []string{i.ID}}}
			default:
				out[key] = append(out[key], c)
			}
		}
	}
}

// restsAs checks an app's slots against the revision that is to run.
func (s *sim) restsAs(running workload.App, r workload.Rollout, slots map[string][]*simContainer) error {
	turns := r.Turns
	if r.State == workload.RolloutRolledBack {
		turns = r.GoodTurns
	}
	n := 0
	for _, svc := range running.Services {
		svc.Spec.Turn = turns[svc.Name]
		hash := svc.Spec.Hash()
		mine := 0
		for key, list := range slots {
			if !strings.HasPrefix(key, svc.Name+"/") {
				continue
			}
			mine++
			if len(list) != 1 && r.State != workload.RolloutPaused {
				return fmt.Errorf("%s %s: %d instances, %+v", running.Name, key, len(list), r)
			}
			if c := list[0]; c != nil && r.State != workload.RolloutPaused && !slices.Contains(append(c.waiting, c.ID), workload.InstanceID(running.Name, svc.Name, c.Slot, hash)) {
				return fmt.Errorf("%s %s is %s, %s in revision %d", running.Name, key, c.ID, hash, running.Revision)
			}
		}
		if svc.Mode == workload.ModeReplicated && mine != svc.Replicas && r.State != workload.RolloutPaused {
			return fmt.Errorf("%s %s has %d slots of %d: %v", running.Name, svc.Name, mine, svc.Replicas, r)
		}
		n += mine
	}
	if n != len(slots) && r.State != workload.RolloutPaused {
		return fmt.Errorf("%s has %d slots too many: %v", running.Name, len(slots)-n, slots)
	}
	return nil
}

// unwell: there are boards that do not take work.
func (s *sim) unwell() bool {
	for _, b := range s.boards {
		if b.Node.Status != topology.StatusReady {
			return true
		}
	}
	return false
}
