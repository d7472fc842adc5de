package agent

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature/files"
	"piccolo.io/piccolo/node/feature/files/sealedfiles"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

const (
	// modelInterval lies between two health checks, of which modelRetries must fail.
	modelInterval = 10 * time.Second
	modelRetries  = 3
	// modelNeglect is how long a container may be unhealthy before it is restarted.
	modelNeglect = (modelRetries + 1) * modelInterval
	// modelSlowStart is the longest additional time for a run that has never passed its check.
	modelSlowStart = 32 * time.Hour
)

// withCheck gives service a health check, and those that need it wait for it.
func withCheck(i *workload.Instance) {
	if i.Service == "a" {
		i.Spec.Health = &workload.HealthCheck{Test: []string{"CMD", "true"}, Interval: topology.Duration(modelInterval), Timeout: topology.Duration(time.Second), Retries: modelRetries}
	}
	for n := range i.DependsOn {
		i.DependsOn[n].Condition = workload.ConditionHealthy
	}
}

// sicken has the health check of a container fail until it is restarted.
func (e *modelEngine) sicken(w *modelWorld) {
	for _, name := range e.running() {
		if serviceOf(name) == "a" && !e.isUnhealthy(name) {
			w.note("becomes unhealthy: %s", name)
			e.mu.Lock()
			e.unhealthy[name] = time.Now()
			e.mu.Unlock()
		}
	}
}

func (e *modelEngine) isUnhealthy(name string) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	_, unhealthy := e.unhealthy[name]
	return unhealthy
}

// neglected returns the unhealthy containers that still run, although the daemon has been up since the given time.
func (e *modelEngine) neglected(since time.Time) (wrong []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.sorted() {
		from, unhealthy := e.unhealthy[c.Name]
		if from.Before(since) {
			from = since
		}
		limit := modelNeglect
		if !e.passed[c.Name] {
			limit += modelSlowStart
		}
		if unhealthy && e.checked[c.Name] && c.State == podman.StateRunning && time.Since(from) > limit {
			wrong = append(wrong, fmt.Sprintf("%s runs, and has been unhealthy for %s", c.Name, time.Since(from)))
		}
	}
	return wrong
}

func (c modelClient) Healthcheck(ctx context.Context, container podman.Container, _ []string, timeout time.Duration) (podman.HealthResult, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := c.call(ctx, modelCall)
	defer c.mu.Unlock()
	box := c.find(container.ID)
	switch {
	case err != nil:
		return podman.HealthResult{}, err
	case box == nil:
		return podman.HealthResult{}, podman.ErrNotFound
	case box.State != podman.StateRunning:
		return podman.HealthResult{}, podman.ErrNotRunning
	}
	_, unhealthy := c.unhealthy[box.Name]
	if !unhealthy {
		c.passed[box.Name] = true
	}
	return podman.HealthResult{Passed: !unhealthy, Output: "no answer"}, nil
}

func (c modelClient) WasHealthy(container podman.Container) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.passed[container.Name]
}

func (c modelClient) CheckReady(ctx context.Context, container podman.Container, test []string, timeout time.Duration) (podman.HealthResult, error) {
	return c.Healthcheck(ctx, container, test, timeout)
}

func (c modelClient) WasReady(podman.Container) bool { return false }

const modelSecret = "key"

// withSecret gives service b the secret that the masters have, sometimes a new one.
func (w *modelWorld) withSecret(i *workload.Instance) {
	if i.Service != "b" {
		return
	}
	w.master.edit(func() {
		if w.master.secretsMade == 0 || w.rng.IntN(4) == 0 {
			w.master.secretsMade++
			w.master.secret = w.master.secretsMade
		}
		i.Spec.Secrets = []workload.SecretUse{{Name: modelSecret, Target: "/run/secrets/key", UID: os.Getuid(), GID: os.Getgid(), Mode: 0o400, Version: fmt.Sprint(w.master.secret)}}
	})
}

// File gives the newest content.
func (l *modelLink) File(ctx context.Context, _ string, _ workload.FileKind, _ string) (version string, content []byte, err error) {
	err = l.pass(ctx, func(*modelMemory) error {
		version = fmt.Sprint(l.m.secret)
		return nil
	})
	return version, modelContent(version), err
}

func modelContent(version string) []byte { return []byte("the content of " + version) }

func (w *modelWorld) unlink(l *modelLink) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.link == l {
		w.link = nil
	}
}

// newFiles are a daemon's.
func (w *modelWorld) newFiles(r *modelRun) *files.Files {
	return files.New(files.Options{
		Dir: w.ram, Node: "n-1", Kept: w.vault(), Tell: func(string, string) {}, Logger: slog.New(slog.DiscardHandler), Containers: w.engine.instances,
		Older:      func() bool { return r.Status().PlanTrouble != "" },
		Registries: func(r imageref.Ref) []string { return []string{r.Host()} },
		Master: func() files.Master {
			w.mu.Lock()
			defer w.mu.Unlock()
			if w.link == nil {
				return nil
			}
			return w.link
		},
	})
}

func (w *modelWorld) vault() *sealedfiles.Store {
	v, err := sealedfiles.Open(sealedfiles.Options{Dir: filepath.Join(w.dir, "sealed"), Key: make([]byte, sealedfiles.KeyBytes), MaxBytes: workload.MaxFileBytes})
	if err != nil {
		w.t.Fatal(err)
	}
	return v
}

// lacks are the secrets of an instance of which the node has no copy.
func (w *modelWorld) lacks(i workload.Instance) (versions []string) {
	for _, u := range i.Spec.Secrets {
		if _, err := w.vault().Get("secret-" + modelSecret + "-" + u.Version); err != nil {
			versions = append(versions, u.Version)
		}
	}
	return versions
}

// lostCopies holds that a copy that the node has had is there for as long as its plan
// uses it. The caller holds mu.
func (w *modelWorld) lostCopies() (wrong []string) {
	now := map[string]bool{}
	for _, i := range w.applied.Instances {
		lacks := w.lacks(i)
		for _, u := range i.Spec.Secrets {
			now[u.Version] = len(lacks) == 0
			if w.copies[u.Version] && len(lacks) > 0 {
				wrong = append(wrong, fmt.Sprintf("the copy of secret %s is gone, and %s uses it", u.Version, i.ID))
			}
		}
	}
	w.copies = now
	return wrong
}

// mounted holds that a container is started with its files.
func (w *modelWorld) mounted(name string, mounts []podman.Mount) {
	for _, m := range mounts {
		version := strings.Split(filepath.Base(m.Source), "-")[2]
		if got, err := os.ReadFile(m.Source); err != nil || string(got) != string(modelContent(version)) {
			w.fail("%s is started without its secret %s: %q, %v", name, version, got, err)
		}
	}
}
