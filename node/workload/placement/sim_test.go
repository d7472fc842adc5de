package placement_test

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// step is how far the simulated time goes with each schedule, and lease how long
// a lost board may run its exclusive instances.
const (
	step  = 5 * time.Second
	lease = 30 * time.Second
	// slowPull is how many steps an image takes whose name begins with "slow-":
	// longer than any timeout for an instance.
	slowPull = 40
)

// sim plays a cluster: masters that keep what is scheduled, and agents that apply
// their plans, one stage of an instance's life a step.
type sim struct {
	elapsed   time.Duration
	progress  placement.Progress
	boards    map[string]*simBoard
	records   map[string]workload.AppRecord
	revisions map[string][]workload.App
	// removed is the last revision that a removed app of that name had.
	removed  map[string]int
	rollouts map[string]workload.Rollout
	last     placement.Schedule
	// moved is when a board last got another plan: by a schedule, or because it came back.
	moved time.Duration
	// left is what apps had on nodes that were removed.
	left []workload.LeftData
	// homes is what features say about data.
	homes map[string]workload.Home
	// suspended means that the cluster returns from a shutdown.
	suspended bool
}

// simBoard is a board with its agent. plan is what the masters have written,
// seen what the agent has of it.
type simBoard struct {
	placement.Board
	plan, seen []workload.Instance
	runs       map[string]*simContainer
	// deaf is for how many steps no plan reaches the agent, mute for how many no
	// report of it reaches the masters.
	deaf, mute int
	// startedAt is reported for all its containers.
	startedAt *time.Time
	// noRegistry makes every pull fail.
	noRegistry bool
}

type simContainer struct {
	workload.Instance
	age, failures int
	// dying is for how many steps it has been stopping.
	dying int
	// ending: it is no longer in the plan. crashing and fixed overrule what the image's
	// name says. pruned: the user removes its container once it has exited.
	ending, crashing, fixed, pruned bool
	// waiting are the instances of its slot that lost boards have in their plans: a board
	// keeps the old one until it is back and the new one works.
	waiting []string
	noImage bool
	// started: the plan has let it run at some time.
	started bool
}

func newSim(nodes ...topology.Node) *sim {
	s := &sim{
		boards: map[string]*simBoard{}, records: map[string]workload.AppRecord{},
		revisions: map[string][]workload.App{}, removed: map[string]int{}, rollouts: map[string]workload.Rollout{},
	}
	for _, n := range nodes {
		s.add(n)
	}
	return s
}

func (s *sim) add(n topology.Node) {
	s.boards[n.ID] = &simBoard{
		Board: placement.Board{Node: n, Reported: true, Statuses: map[string]workload.InstanceStatus{}},
		runs:  map[string]*simContainer{},
	}
}

// board is a Ready one with 4 processors and that much memory in MB.
func board(n, memory int) topology.Node {
	return topology.Node{
		ID: fmt.Sprintf("n-%d", n), Name: fmt.Sprintf("board%d", n), Role: topology.RoleSub, Status: topology.StatusReady, Format: topology.Format,
		Resources: topology.Resources{CPU: 4, Memory: memory}, Platform: topology.Platform{OS: "linux", Arch: "arm64"}, Labels: map[string]string{},
	}
}

func (s *sim) deploy(a workload.App) {
	a.Revision = len(s.revisions[a.Name]) + 1
	s.revisions[a.Name] = append(s.revisions[a.Name], a)
	r := s.records[a.Name]
	r.Name, r.Revision = a.Name, a.Revision
	s.records[a.Name] = r
}

// remove forgets an app. Its rollout is there until the next schedule.
func (s *sim) remove(name string) {
	delete(s.records, name)
	s.removed[name] = len(s.revisions[name])
}

func (s *sim) situation() placement.Situation {
	out := placement.Situation{Now: time.Unix(1_700_000_000, 0).Add(s.elapsed).UTC(), Elapsed: s.elapsed, Progress: s.progress, Left: s.left, Homes: s.homes}
	out.Suspended = s.suspended
	for _, name := range slices.Sorted(maps.Keys(s.records)) {
		t := placement.Target{Record: s.records[name], Rollout: s.rollouts[name]}
		t.Wanted = s.revisions[name][t.Record.Revision-1]
		if g := t.Rollout.Good; g > s.removed[name] {
			t.Good = &s.revisions[name][g-1]
		}
		out.Targets = append(out.Targets, t)
	}
	for _, id := range slices.Sorted(maps.Keys(s.boards)) {
		b := s.boards[id].Board
		b.Assigned = s.boards[id].plan
		b.Statuses = maps.Clone(b.Statuses)
		out.Boards = append(out.Boards, b)
	}
	return out
}

// turn schedules, writes what comes out, lets the agents work, and time pass.
func (s *sim) turn() placement.Schedule {
	out := s.situation().Schedule()
	for id, b := range s.boards {
		b.Paths = out.Paths[id]
		if !reflect.DeepEqual(b.plan, out.Plans[id]) {
			b.Node.PlanRevision++
		}
		b.plan = out.Plans[id]
	}
	s.rollouts, s.progress, s.last = out.Rollouts, out.Progress, out
	if len(out.Moves) > 0 {
		s.moved = s.elapsed
	}
	s.elapsed += step
	for _, b := range s.boards {
		b.work()
	}
	return out
}

func (s *sim) turns(n int) {
	for range n {
		s.turn()
	}
}

// lose cuts a board off, back lets it return, rebooted or not.
func (s *sim) lose(id string) {
	b := s.boards[id]
	b.Lost = true
	if b.Node.Status == topology.StatusReady {
		b.Node.Status, b.Node.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
	}
}

func (s *sim) back(id string, rebooted bool) {
	b := s.boards[id]
	b.Lost, b.LostFor, b.Released = false, 0, false
	s.moved = s.elapsed
	if b.Node.Status == topology.StatusNotReady {
		b.Node.Status, b.Node.Reasons = topology.StatusReady, nil
	}
	if rebooted {
		for _, c := range b.runs {
			c.age, c.failures = 1, 0
		}
	}
	b.work()
}

// work is one step of an agent, or of time for a lost board.
func (b *simBoard) work() {
	if b.Lost {
		b.LostFor += step
		b.Released = b.LostFor >= lease+b.grace()
		maps.DeleteFunc(b.runs, func(_ string, c *simContainer) bool {
			return c.Exclusive && b.LostFor >= lease+time.Duration(c.Spec.StopGrace)
		})
		return
	}
	if b.deaf--; b.deaf < 0 {
		b.deaf, b.seen, b.Node.AppliedRevision = 0, b.plan, b.Node.PlanRevision
	}
	wanted := map[string]bool{}
	for _, i := range b.seen {
		wanted[i.ID] = true
	}
	for id, c := range b.runs {
		switch {
		case wanted[id]:
			c.ending = false
		case c.ending && c.ended():
			delete(b.runs, id)
		default:
			c.ending = true
		}
		if !c.ending && !c.Stopped {
			c.dying = 0
		} else {
			c.dying++
		}
	}
	for _, i := range b.seen {
		c := b.runs[i.ID]
		if c == nil {
			stale := b.Node.AppliedRevision < b.Node.PlanRevision // the masters' heartbeats say so
			if i.Hold != "" || b.inTheWay(i) || i.Exclusive && stale {
				continue
			}
			c = &simContainer{noImage: b.noRegistry}
			b.runs[i.ID] = c
		}
		c.Instance = i
		c.started = c.started || !i.Stopped
		c.age++
	}
	if b.mute--; b.mute < 0 {
		b.mute = 0
		b.report()
	}
}

// ended: it has had the time that it may take.
func (c *simContainer) ended() bool {
	return time.Duration(c.dying)*step >= time.Duration(c.Spec.StopGrace)
}

// grace is the longest that an exclusive instance of the plan may take to end, as
// the masters know it.
func (b *simBoard) grace() time.Duration {
	var longest time.Duration
	for _, i := range b.plan {
		if i.Exclusive {
			longest = max(longest, time.Duration(i.Spec.StopGrace), time.Duration(i.Lingers))
		}
	}
	return longest
}

// inTheWay: a container that is to go is still there, of the slot or, from format 6 on, with the same data.
func (b *simBoard) inTheWay(i workload.Instance) bool {
	for _, c := range b.runs {
		if c.ending && b.Node.Format >= 6 && c.Service != i.Service && c.Writes().Overlaps(i.Writes()) {
			return true
		}
		if c.ending && c.App == i.App && c.Service == i.Service && c.Slot == i.Slot {
			return true
		}
	}
	return false
}

func (b *simBoard) report() {
	b.Statuses = map[string]workload.InstanceStatus{}
	for _, i := range b.seen {
		b.Statuses[i.ID] = workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, Slot: i.Slot, State: workload.StatePending, Reason: i.Hold, Halted: i.Stopped, StopMark: i.StopMark}
	}
	for id, c := range b.runs {
		st := c.status()
		st.StartedAt = b.startedAt
		b.Statuses[id] = st
		for name, v := range c.Volumes {
			if n := workload.VolumeName(c.App, name, v); st.Container != "" && !slices.Contains(b.Volumes, n) {
				b.Volumes = append(b.Volumes, n)
			}
		}
	}
	slices.Sort(b.Volumes)
}

// runs: its container may do something.
func (c *simContainer) runs() bool {
	st := c.status()
	return st.Container != "" && st.State != workload.StateStopped && !(c.Stopped && c.ended())
}

// status of a container by its age and by what its image's name says of it.
func (c *simContainer) status() workload.InstanceStatus {
	within := topology.Duration(c.check()) * topology.Duration(step)
	st := workload.InstanceStatus{
		ID: c.ID, App: c.App, Service: c.Service, Slot: c.Slot, Revision: c.Revision, Image: c.Spec.Image, Container: "c-" + c.ID,
		Log: []string{"last words of " + c.Spec.Image}, StopMark: c.StopMark, Homes: c.HomesMark(), HealthyWithin: &within,
		NoVolumes: !strings.HasPrefix(c.Spec.Image, "volume-"),
	}
	if !st.NoVolumes {
		st.Anonymous = []string{"/data"}
	}
	bad := func(kind string) bool {
		return !c.fixed && strings.HasPrefix(c.Spec.Image, "bad-"+kind) || c.crashing && kind == "crash"
	}
	if c.noImage {
		st.Container = ""
	}
	switch {
	case c.ending, c.Stopped && !c.ended():
		st.State = workload.StateStopping
	case c.Stopped:
		st.State, st.Halted = workload.StateStopped, true
	case c.age <= 1, strings.HasPrefix(c.Spec.Image, "slow-") && c.age <= slowPull:
		st.State, st.Container = workload.StatePulling, ""
	case c.noImage:
		st.State, st.Failures, st.ReasonCode = workload.StateBackOff, c.age, workload.ReasonPullNoRegistry
	case bad("pull"):
		st.State, st.Container, st.Failures, st.Reason = workload.StateBackOff, "", c.age, "no such image"
	case bad("crash"):
		st.State, st.Failures, st.Reason = workload.StateBackOff, c.age, "it ended with 1"
	case c.age == 2 || bad("hang"):
		st.State = workload.StateStarting
	case c.Gate != "":
		st.State = workload.StateIdle
	case c.Spec.Restart.Policy == workload.RestartNo && c.age > 3:
		st.State, st.Completed = workload.StateStopped, true
		if c.pruned {
			st.Container = ""
		}
	case c.check() == 0, c.age <= 2+c.check():
		st.State = workload.StateRunning
	case bad("health"):
		st.State, st.Reason = workload.StateUnhealthy, "the check failed 3 times"
	default:
		st.State = workload.StateHealthy
	}
	return st
}

// on returns where a service's instances are, "slot@board" in order, "!" for one
// that is to stop.
func (s *sim) on(app, service string) string {
	var out []string
	for _, b := range s.boards {
		for _, i := range b.plan {
			if i.App == app && i.Service == service {
				mark := ""
				if i.Stopped {
					mark = "!"
				}
				out = append(out, i.Slot+"@"+b.Node.Name+mark)
			}
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

// serving counts instances of a service that work, by image; boards that are
// lost do not count.
func (s *sim) serving(app, service string) map[string]int {
	out := map[string]int{}
	for _, b := range s.boards {
		for _, c := range b.runs {
			st := c.status().State
			if b.Lost || c.App != app || c.Service != service || st != workload.StateHealthy && (st != workload.StateRunning || c.check() > 0) {
				continue
			}
			out[c.Spec.Image]++
		}
	}
	return out
}

// service is a plain one that is watched for 10 s.
func service(name, image string, replicas int, change ...func(*workload.Service)) workload.Service {
	u := workload.Update{Parallelism: 1, Monitor: topology.Duration(10 * time.Second), FailureAction: workload.FailureRollback}
	out := workload.Service{
		Name: name, Spec: workload.ContainerSpec{Image: image, Restart: workload.Restart{Policy: workload.RestartAlways}},
		Mode: workload.ModeReplicated, Replicas: replicas, Update: u, Rollback: u, MoveAfter: topology.Duration(10 * time.Second),
	}
	for _, c := range change {
		c(&out)
	}
	return out
}

func app(name string, services ...workload.Service) workload.App {
	slices.SortFunc(services, func(x, y workload.Service) int { return cmp.Compare(x.Name, y.Name) })
	out := workload.App{Name: name, Services: services, Volumes: map[string]workload.Volume{}}
	for _, s := range services {
		for _, m := range s.Spec.Mounts {
			out.Volumes[m.Source] = workload.Volume{}
		}
	}
	return out
}

func health(s *workload.Service) {
	s.Spec.Health = &workload.HealthCheck{Test: []string{"CMD", "true"}, Retries: 3}
}

func port(n int) func(*workload.Service) {
	return func(s *workload.Service) {
		s.Spec.Ports = append(s.Spec.Ports, workload.PublishedPort{HostPort: n, ContainerPort: n, Protocol: "tcp"})
	}
}

func memory(mb int64) func(*workload.Service) {
	return func(s *workload.Service) { s.Spec.Reservations.Memory = mb << 20 }
}

func exclusive(s *workload.Service) { s.Exclusive = true }

func global(s *workload.Service) { s.Mode = workload.ModeGlobal }

// data mounts the volume of that name.
func data(volume string) func(*workload.Service) {
	return func(s *workload.Service) {
		s.Spec.Mounts = append(s.Spec.Mounts, workload.Mount{Type: workload.MountVolume, Source: volume, Target: "/data"})
	}
}

func constraint(key, value string) func(*workload.Service) {
	return func(s *workload.Service) {
		s.Placement.Constraints = append(s.Placement.Constraints, workload.Constraint{Key: key, Value: value})
	}
}

func order(o workload.Order) func(*workload.Service) {
	return func(s *workload.Service) { s.Update.Order, s.Rollback.Order = o, o }
}
