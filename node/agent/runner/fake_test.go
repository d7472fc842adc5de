package runner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// engine is a Podman in memory, all of whose time is time's.
type engine struct {
	mu       sync.Mutex
	boxes    map[string]*fakeContainer
	images   map[string]podman.Image
	remote   map[string]podman.Image // what a registry has
	networks map[string]podman.Network
	volumes  map[string]podman.Volume
	serial   int
	down     error
	// slow is the duration of each call, and late the age of a snapshot when it is delivered.
	slow, late time.Duration
	// fails are errors by operation and name, such as "start web".
	fails map[string]error
	// lives is how a container behaves, by its service.
	lives map[string]life
	calls []string
	// made and gone count the containers, by name.
	made, gone map[string]int
	notify     func(podman.Snapshot)
	suspected  func() // is called when an image needs checking
	address    string // of the machine
	// spoilt: every container is damaged when it is made. stubborn: a start is finished
	// also for who has gone.
	spoilt, stubborn bool
	// The number of snapshots taken, and of the newest one delivered.
	pictures, reported int
	overlap            map[string]int // notes if two instances of one service ran at one time
}

// fakeContainer is a container and what it was made of.
type fakeContainer struct {
	podman.Container
	spec podman.Spec
	run  int
	// joined is the run of the container whose network it uses.
	joined int
	// passed: when the run began in which a health check has passed.
	passed time.Time
	// damaged: a power cut has left it half written.
	damaged bool
}

// life is how a container behaves.
type life struct {
	runs time.Duration // until it ends, 0 for ever
	code int
	says []string
	// unhealthy: its health check fails; hangs: it does not end.
	unhealthy, hangs bool
	// unready makes its ready probe fail.
	unready bool
	// slow is what it takes from the stop signal to its end.
	slow time.Duration
}

func newEngine() *engine {
	return &engine{
		boxes: map[string]*fakeContainer{}, images: map[string]podman.Image{"app": {ID: "i-app"}, "checked": {ID: "i-checked", HealthCheck: &podman.HealthCheck{Test: []string{"CMD", "true"}, Interval: 10 * time.Second}}},
		remote: map[string]podman.Image{}, networks: map[string]podman.Network{}, volumes: map[string]podman.Volume{},
		made: map[string]int{}, gone: map[string]int{}, fails: map[string]error{}, lives: map[string]life{}, overlap: map[string]int{}, slow: 5 * time.Millisecond, late: 100 * time.Millisecond,
		notify: func(podman.Snapshot) {},
	}
}

// call is the beginning of every operation; the caller holds mu afterwards.
func (e *engine) call(ctx context.Context, op, name string) error {
	e.mu.Lock()
	slow := e.slow
	e.mu.Unlock()
	select {
	case <-time.After(slow):
	case <-ctx.Done():
		e.mu.Lock()
		return ctx.Err()
	}
	e.mu.Lock()
	if e.down != nil {
		return e.down
	}
	e.calls = append(e.calls, op+" "+name)
	if err := e.fails[op+" "+name]; err != nil {
		return err
	}
	return e.fails[op]
}

func (e *engine) find(id string) *fakeContainer {
	for _, b := range e.boxes {
		if b.ID == id || b.Name == id {
			return b
		}
	}
	return nil
}

// changed takes a snapshot now and delivers it later. The caller holds mu.
func (e *engine) changed() {
	s := podman.Snapshot{Up: e.down == nil, Err: e.down, Version: "5.4.2"}
	for _, b := range e.boxes {
		s.Containers = append(s.Containers, b.Container)
	}
	slices.SortFunc(s.Containers, func(a, b podman.Container) int { return strings.Compare(a.Name, b.Name) })
	notify := e.notify
	e.pictures++
	number := e.pictures
	time.AfterFunc(e.late, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if number > e.reported { // pictures come in order
			e.reported = number
			notify(s)
		}
	})
}

func (e *engine) Inspect(ctx context.Context, id string) (podman.Container, error) {
	err := e.call(ctx, "inspect", id)
	defer e.mu.Unlock()
	if err != nil {
		return podman.Container{}, err
	}
	b := e.find(id)
	if b == nil {
		return podman.Container{}, podman.ErrNotFound
	}
	return b.Container, nil
}

func (e *engine) Create(ctx context.Context, s podman.Spec) (string, error) {
	err := e.call(ctx, "create", s.Name)
	defer e.mu.Unlock()
	if err != nil {
		return "", err
	}
	if e.find(s.Name) != nil {
		return "", podman.ErrConflict
	}
	e.made[s.Name]++
	return e.put(s, podman.StateCreated).ID, nil
}

// put adds a container. The caller holds mu.
func (e *engine) put(s podman.Spec, state podman.State) *fakeContainer {
	e.serial++
	ports := slices.Clone(s.Ports)
	for i := range ports {
		ports[i].HostIP = cmp.Or(ports[i].HostIP, e.address)
	}
	b := &fakeContainer{spec: s, Container: podman.Container{
		ID: fmt.Sprintf("c%063d", e.serial), Name: s.Name, Image: s.Image, ImageID: e.images[s.Image].ID, State: podman.StateCreated,
		CreatedAt: time.Now(), Labels: maps.Clone(s.Labels), Ports: ports, StopTimeout: s.StopTimeout,
	}, damaged: e.spoilt}
	b.VolumeAt = map[string]string{}
	for _, target := range e.images[s.Image].Volumes {
		if !s.NoImageVolumes {
			b.VolumeAt[path.Clean(target)] = ""
		}
	}
	for _, m := range s.Mounts {
		if m.Type == podman.MountVolume {
			b.VolumeAt[m.Target] = m.Source
		}
	}
	for target, name := range b.VolumeAt {
		if name == "" {
			e.serial++
			name = fmt.Sprintf("%064x", e.serial)
			e.volumes[name] = podman.Volume{Name: name, Anonymous: true}
		}
		b.Volumes, b.VolumeAt[target] = append(b.Volumes, name), name
	}
	e.boxes[b.ID] = b
	if e.spoilt {
		e.fails["inspect "+b.ID] = fmt.Errorf("%w: getting graph driver info", podman.ErrRejected)
	}
	if state == podman.StateRunning {
		e.begin(b)
	}
	e.changed()
	return b
}

func (e *engine) Start(ctx context.Context, id string) error {
	b := e.named(id)
	if e.stubborn {
		ctx = context.WithoutCancel(ctx)
	}
	err := e.call(ctx, "start", b.Name)
	defer e.mu.Unlock()
	switch {
	case err != nil:
		return err
	case e.boxes[b.ID] == nil:
		return podman.ErrNotFound
	case b.State == podman.StateRunning:
		return nil
	case e.elsewhere(b.Ports):
		return podman.ErrNoAddress
	case b.damaged:
		return fmt.Errorf("start it: %w: creating overlay mount to /var/lib/containers/storage/overlay/a99a", podman.ErrContainerDamaged)
	}
	for _, n := range b.spec.Networks {
		if _, there := e.networks[n.Name]; !there {
			return podman.ErrNetworkNotFound
		}
	}
	if of, shared := strings.CutPrefix(b.spec.NetworkMode, podman.NetworkOf); shared {
		host := e.boxes[of]
		if host == nil || host.State != podman.StateRunning {
			return fmt.Errorf("%w: the container whose network it uses does not run", podman.ErrRejected)
		}
		b.joined = host.run
	}
	e.begin(b)
	e.changed()
	return nil
}

func (e *engine) named(id string) *fakeContainer {
	e.mu.Lock()
	defer e.mu.Unlock()
	if b := e.find(id); b != nil {
		return b
	}
	return &fakeContainer{Container: podman.Container{ID: id, Name: id}}
}

// begin starts a run. The caller holds mu.
func (e *engine) begin(b *fakeContainer) {
	b.run++
	b.Health = podman.HealthStarting
	b.State, b.StartedAt, b.ExitCode, b.PID, b.CutOff = podman.StateRunning, time.Now(), 0, 1000+e.serial, false
	run, life := b.run, e.lives[b.Labels[workload.LabelService]]
	for _, o := range e.boxes {
		if o != b && b.Labels[workload.LabelCluster] == "home" && o.State == podman.StateRunning && o.Labels[workload.LabelService] == b.Labels[workload.LabelService] {
			e.overlap[b.Labels[workload.LabelService]]++
		}
	}
	if life.runs > 0 {
		time.AfterFunc(life.runs, func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			if b.run == run && b.State == podman.StateRunning {
				e.finish(b, life.code)
			}
		})
	}
}

// finish ends a run. The caller holds mu.
func (e *engine) finish(b *fakeContainer, code int) {
	b.State, b.FinishedAt, b.ExitCode, b.PID = podman.StateExited, time.Now(), code, 0
	e.changed()
}

func (e *engine) Stop(ctx context.Context, id string, grace time.Duration) error {
	b := e.named(id)
	err := e.call(ctx, "stop", b.Name)
	slow := e.lives[b.Labels[workload.LabelService]].slow
	e.mu.Unlock()
	if err != nil {
		return err
	}
	code := 0
	if slow >= grace {
		slow, code = grace, 137
	}
	select {
	case <-time.After(slow):
	case <-ctx.Done():
		return ctx.Err()
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if b.State == podman.StateRunning {
		e.finish(b, code)
	}
	return nil
}

func (e *engine) Remove(ctx context.Context, id string, force, volumes bool) error {
	b := e.named(id)
	err := e.call(ctx, "remove", b.Name)
	defer e.mu.Unlock()
	if err != nil {
		return err
	}
	for _, o := range e.boxes {
		if o.spec.NetworkMode == podman.NetworkOf+b.ID {
			return fmt.Errorf("%w: %s uses its network", podman.ErrRejected, o.Name)
		}
	}
	if e.boxes[b.ID] != nil {
		e.gone[b.Name]++
		maps.DeleteFunc(e.volumes, func(name string, v podman.Volume) bool {
			return volumes && v.Anonymous && slices.Contains(b.Volumes, name)
		})
	}
	delete(e.boxes, b.ID)
	delete(e.fails, "inspect "+b.ID)
	e.changed()
	return nil
}

func (e *engine) Image(ctx context.Context, ref string) (podman.Image, error) {
	err := e.call(ctx, "image", ref)
	defer e.mu.Unlock()
	if err != nil {
		return podman.Image{}, err
	}
	for name, i := range e.images {
		if name == ref || i.ID == ref {
			return i, nil
		}
	}
	return podman.Image{}, podman.ErrImageNotFound
}

func (e *engine) Pull(ctx context.Context, ref string, o podman.PullOptions, progress func(string)) (podman.Image, error) {
	if o.Policy == podman.PullNever {
		if _, err := e.Image(ctx, ref); err != nil {
			return podman.Image{}, err
		}
	}
	err := e.call(ctx, "pull", ref)
	defer e.mu.Unlock()
	if err != nil {
		return podman.Image{}, err
	}
	if o.Suspect && e.suspected != nil {
		e.suspected()
	}
	i, ok := e.images[ref]
	switch r, there := e.remote[ref]; {
	case ok && o.Policy != podman.PullAlways:
	case there && o.Policy != podman.PullNever:
		i, e.images[ref] = r, r
	default:
		return podman.Image{}, podman.ErrImageNotFound
	}
	return i, nil
}

// Displaced reports whether the machine's address is another one now.
func (e *engine) Displaced(ctx context.Context, has []podman.Port, _ bool) (bool, error) {
	err := e.call(ctx, "displaced", "")
	defer e.mu.Unlock()
	return e.address != "" && e.elsewhere(has), err
}

// elsewhere reports whether a port is published where the machine is not. The caller
// holds mu.
func (e *engine) elsewhere(ports []podman.Port) bool {
	return slices.ContainsFunc(ports, func(p podman.Port) bool { return p.HostPort == 53 && p.HostIP != e.address })
}

func (e *engine) Healthcheck(ctx context.Context, c podman.Container, _ []string, timeout time.Duration) (podman.HealthResult, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	b := e.named(c.ID)
	err := e.call(ctx, "check", b.Name)
	life := e.lives[b.Labels[workload.LabelService]]
	e.mu.Unlock()
	if life.hangs {
		<-ctx.Done()
		return podman.HealthResult{TimedOut: true}, nil
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case err != nil:
		return podman.HealthResult{}, err
	case b.State != podman.StateRunning:
		return podman.HealthResult{}, podman.ErrNotRunning
	case life.unhealthy:
		return podman.HealthResult{Output: "trying\nno answer at port 80\n"}, nil
	}
	b.passed = b.StartedAt
	return podman.HealthResult{Passed: true}, nil
}

func (e *engine) WasHealthy(c podman.Container) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	b := e.find(c.ID)
	return b != nil && !b.passed.IsZero() && b.passed.Equal(c.StartedAt)
}

func (e *engine) Logs(ctx context.Context, id string, _ podman.LogOptions, deliver func(podman.LogLine) error) error {
	b := e.named(id)
	err := e.call(ctx, "logs", b.Name)
	says := e.lives[b.Labels[workload.LabelService]].says
	e.mu.Unlock()
	for _, line := range says {
		if err == nil {
			err = deliver(podman.LogLine{Text: line})
		}
	}
	return err
}

func (e *engine) CheckReady(_ context.Context, c podman.Container, _ []string, _ time.Duration) (podman.HealthResult, error) {
	return podman.HealthResult{Passed: e.WasReady(c), Output: "status 503"}, nil
}

func (e *engine) WasReady(c podman.Container) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return !e.lives[c.Labels[workload.LabelService]].unready
}
