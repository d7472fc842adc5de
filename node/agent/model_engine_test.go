package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

const (
	// modelCall is what each call of the engine takes, modelStop a stop, and
	// modelLate the age of a snapshot when it is delivered.
	modelCall = 5 * time.Millisecond
	modelStop = 30 * time.Millisecond
	modelLate = 40 * time.Millisecond
)

var errPowerless = fmt.Errorf("the power is off: %w", podman.ErrDown)

// modelEngine is a board's Podman in memory. It outlives the daemons, and its
// containers' records outlive the power.
type modelEngine struct {
	mu      sync.Mutex
	boxes   map[string]*podman.Container
	serial  int
	changed chan struct{} // closed and replaced with each change
	// acts counts what daemons did to containers.
	acts int
	// mounts are the files that containers have, by id, and mounted is called with them
	// before a start.
	mounts  map[string][]podman.Mount
	mounted func(name string, mounts []podman.Mount)
	// unhealthy is since when a container's health check fails.
	// checked has those that have one.
	unhealthy map[string]time.Time
	checked   map[string]bool
	// passed has the containers whose current run has passed a check.
	passed map[string]bool
	// judge is asked, before it is done, whether there is a cause for something.
	judge func(op, name string)
}

func newModelEngine() *modelEngine {
	return &modelEngine{
		boxes: map[string]*podman.Container{}, changed: make(chan struct{}), mounts: map[string][]podman.Mount{},
		unhealthy: map[string]time.Time{}, checked: map[string]bool{}, passed: map[string]bool{},
	}
}

// news signals a change. The caller holds mu.
func (e *modelEngine) news() {
	close(e.changed)
	e.changed = make(chan struct{})
}

func (e *modelEngine) sorted() []*podman.Container {
	return slices.SortedFunc(maps.Values(e.boxes), func(a, b *podman.Container) int { return strings.Compare(a.Name, b.Name) })
}

// copies of all containers. The caller holds mu.
func (e *modelEngine) copies() (out []podman.Container) {
	for _, c := range e.sorted() {
		out = append(out, *c)
	}
	return out
}

// instances are what the containers say in their labels.
func (e *modelEngine) instances(context.Context) (out []workload.Instance, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.boxes {
		out = append(out, workload.Labelled(c.Labels))
	}
	return out, nil
}

func (e *modelEngine) running() (names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.sorted() {
		if c.State == podman.StateRunning {
			names = append(names, c.Name)
		}
	}
	return names
}

// finish ends the run of containers, all of them where no name is given.
func (e *modelEngine) finish(code int, names ...string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.boxes {
		if c.State == podman.StateRunning && (len(names) == 0 || slices.Contains(names, c.Name)) {
			c.State, c.ExitCode, c.PID, c.FinishedAt = podman.StateExited, code, 0, time.Now()
		}
	}
	e.news()
}

// modelClient is a daemon's connection to the engine. It does nothing any more once
// the daemon is gone.
type modelClient struct {
	*modelEngine
	runner.Podman // what the model does not need
	gone          <-chan struct{}
}

// call waits and takes mu; the caller lets go of it.
func (c modelClient) call(ctx context.Context, takes time.Duration) error {
	select {
	case <-time.After(takes):
	case <-ctx.Done():
	case <-c.gone:
	}
	c.mu.Lock()
	select {
	case <-c.gone:
		return errPowerless
	default:
	}
	return ctx.Err()
}

// act is a call that changes a container, which is nil where it is missing.
func (c modelClient) act(ctx context.Context, op, id string, takes time.Duration) (*podman.Container, error) {
	c.mu.Lock()
	box := c.find(id)
	name := id // of a container that does not exist yet
	if box != nil {
		name = box.Name
	}
	c.mu.Unlock()
	select {
	case <-c.gone:
	default:
		if box != nil || op == "create" { // an old picture may have one that is gone
			c.judge(op, name)
		}
	}
	err := c.call(ctx, takes)
	c.acts++
	return c.find(id), err
}

func (c modelClient) find(id string) *podman.Container {
	for _, b := range c.boxes {
		if b.ID == id || b.Name == id {
			return b
		}
	}
	return nil
}

func (c modelClient) Watch(ctx context.Context, deliver func(podman.Snapshot)) {
	for {
		c.mu.Lock()
		s, changed := podman.Snapshot{Up: true, Version: "5.4.2"}, c.changed
		s.Containers = c.copies()
		c.mu.Unlock()
		select {
		case <-time.After(modelLate):
		case <-ctx.Done():
			return
		}
		deliver(s)
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (c modelClient) Stats(context.Context) ([]podman.Usage, error) { return nil, nil }

func (c modelClient) Inspect(ctx context.Context, id string) (podman.Container, error) {
	err := c.call(ctx, modelCall)
	defer c.mu.Unlock()
	box := c.find(id)
	switch {
	case err != nil:
		return podman.Container{}, err
	case box == nil:
		return podman.Container{}, podman.ErrNotFound
	}
	return *box, nil
}

func (c modelClient) Create(ctx context.Context, s podman.Spec) (string, error) {
	box, err := c.act(ctx, "create", s.Name, modelCall)
	defer c.mu.Unlock()
	switch {
	case err != nil:
		return "", err
	case box != nil:
		return "", podman.ErrConflict
	}
	c.serial++
	box = &podman.Container{ID: fmt.Sprintf("c%063d", c.serial), Name: s.Name, Image: s.Image, ImageID: "i-app", State: podman.StateCreated, CreatedAt: time.Now(), Labels: maps.Clone(s.Labels)}
	c.boxes[box.ID], c.mounts[box.ID], c.checked[box.Name] = box, s.Mounts, s.Health != nil
	c.news()
	return box.ID, nil
}

func (c modelClient) Start(ctx context.Context, id string) error {
	c.mu.Lock()
	mounts := c.mounts[id]
	c.mu.Unlock()
	c.mounted(id, mounts)
	box, err := c.act(ctx, "start", id, modelCall)
	defer c.mu.Unlock()
	switch {
	case err != nil:
		return err
	case box == nil:
		return podman.ErrNotFound
	case box.State != podman.StateRunning:
		box.State, box.StartedAt, box.ExitCode, box.PID = podman.StateRunning, time.Now(), 0, 1000+c.serial
		delete(c.unhealthy, box.Name)
		delete(c.passed, box.Name)
		c.news()
	}
	return nil
}

func (c modelClient) Stop(ctx context.Context, id string, _ time.Duration) error {
	box, err := c.act(ctx, "stop", id, modelStop)
	defer c.mu.Unlock()
	switch {
	case err != nil:
		return err
	case box == nil:
		return podman.ErrNotFound
	case box.State == podman.StateRunning:
		box.State, box.PID, box.FinishedAt = podman.StateExited, 0, time.Now()
		c.news()
	}
	return nil
}

func (c modelClient) Remove(ctx context.Context, id string, _, _ bool) error {
	box, err := c.act(ctx, "remove", id, modelCall)
	defer c.mu.Unlock()
	if err != nil || box == nil {
		return errors.Join(err, podman.ErrNotFound)
	}
	delete(c.boxes, box.ID)
	c.news()
	return nil
}

func (c modelClient) Image(context.Context, string) (podman.Image, error) {
	return podman.Image{ID: "i-app"}, nil
}

func (c modelClient) Pull(context.Context, string, podman.PullOptions, func(string)) (podman.Image, error) {
	return podman.Image{ID: "i-app"}, nil
}

func (c modelClient) EnsureNetwork(_ context.Context, n podman.Network) (podman.Network, error) {
	return n, nil
}

func (c modelClient) Networks(context.Context) ([]podman.Network, error) { return nil, nil }

func (c modelClient) RemoveNetwork(context.Context, string) error { return nil }

func (c modelClient) Volumes(context.Context) ([]podman.Volume, error) { return nil, nil }

func (c modelClient) RemoveVolume(context.Context, string) error { return nil }

func (c modelClient) Logs(context.Context, string, podman.LogOptions, func(podman.LogLine) error) error {
	return nil
}

// modelClock is the machine's clock since its boot.
type modelClock struct{ boot time.Time }

func (c modelClock) Now() time.Duration { return time.Since(c.boot) }

func (c modelClock) Alarm() (runner.Alarm, error) {
	return &modelAlarm{clock: c, c: make(chan struct{}, 1)}, nil
}

type modelAlarm struct {
	clock modelClock
	timer *time.Timer
	c     chan struct{}
}

func (a *modelAlarm) Set(at time.Duration) {
	a.Close()
	if at != 0 {
		a.timer = time.AfterFunc(max(at-a.clock.Now(), 0), func() { wake.Up(a.c) })
	}
}

func (a *modelAlarm) C() <-chan struct{} { return a.c }

func (a *modelAlarm) Close() {
	if a.timer != nil {
		a.timer.Stop()
	}
}
