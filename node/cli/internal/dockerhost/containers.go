package dockerhost

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/lean"
)

// portTimeout is how long a container may fail to start. A node releases the ports of a removed app a moment after its
// containers are gone.
const portTimeout = 30 * time.Second

// RestartPolicy is that of a container.
type RestartPolicy struct {
	Name              string
	MaximumRetryCount int
}

// restarts reports whether Docker may start the container by itself.
func (p RestartPolicy) restarts() bool { return p.Name != "" && p.Name != "no" }

// String returns the policy as `docker update --restart` takes it.
func (p RestartPolicy) String() string {
	if p.MaximumRetryCount > 0 {
		return p.Name + ":" + strconv.Itoa(p.MaximumRetryCount)
	}
	return p.Name
}

// Stopped is a container as it was before the move.
type Stopped struct {
	ID     string        `json:"id"`
	Name   string        `json:"name"`
	Ran    bool          `json:"ran,omitempty"`
	Policy RestartPolicy `json:"policy"`
	// Depth is the length of its service's longest chain of dependencies.
	Depth int `json:"depth,omitempty"`
}

// describe returns the project's containers, each after its dependencies.
func (p *Project) describe(ctx context.Context) (list []Stopped, _ error) {
	depths := dependencyDepths(p.read.App)
	for _, c := range p.Containers {
		details, err := p.Engine.inspect(ctx, c.ID)
		if err != nil {
			return nil, err
		}
		policy := details.HostConfig.RestartPolicy
		list = append(list, Stopped{ID: c.ID, Name: c.Name(), Ran: c.Runs(), Policy: policy, Depth: depths[c.Service()]})
	}
	lean.SortStableFunc(list, func(a, b Stopped) int { return a.Depth - b.Depth })
	return list, nil
}

func dependencyDepths(app workload.App) map[string]int {
	depths := map[string]int{}
	for range app.Services { // no chain is longer
		for _, s := range app.Services {
			for _, d := range s.DependsOn {
				depths[s.Name] = max(depths[s.Name], depths[d.Service]+1)
			}
			if owner := s.Spec.SharesNetwork(); owner != "" {
				depths[s.Name] = max(depths[s.Name], depths[owner]+1)
			}
		}
	}
	return depths
}

func (j Journal) engine() Engine { return Engine{Host: j.Docker} }

// failed describes the error of an action on a container. A container that the user has removed needs no action.
func (c Stopped) failed(action string, err error) error {
	if err == nil || errors.Is(err, ErrNotFound) {
		return nil
	}
	return fmt.Errorf("cannot %s container %s: %w", action, c.Name, err)
}

// setRestartPolicies changes the containers that had a policy, so that a power cut cannot undo it.
func (j Journal) setRestartPolicies(ctx context.Context, policy func(Stopped) RestartPolicy) error {
	for _, c := range j.Stopped {
		if !c.Policy.restarts() {
			continue
		}
		if err := c.failed("update", j.engine().setRestartPolicy(ctx, c.ID, policy(c))); err != nil {
			return err
		}
	}
	return machine.Settle(ctx, j.Root)
}

// stopContainers stops the containers before their dependencies, as Docker Compose does. Docker applies each one's own
// signal and grace period.
func (j Journal) stopContainers(ctx context.Context) error {
	var sameDepth errgroup.Group
	for n, c := range slices.Backward(j.Stopped) {
		if c.Ran {
			sameDepth.Go(func() error { return c.failed("stop", j.engine().act(ctx, c.ID, "stop", nil)) })
		}
		if n > 0 && j.Stopped[n-1].Depth == c.Depth {
			continue
		}
		if err := sameDepth.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// resume starts the containers that ran, and restores all restart policies. It returns what another attempt must do,
// which leaves the containers alone that serve again.
func (j Journal) resume(ctx context.Context) (remaining []Stopped, _ error) {
	if _, err := j.engine().containers(ctx); err != nil {
		return j.Stopped, err
	}
	// Docker completes a stop even if its client has gone, and would ignore a start until then. A container that
	// cannot be stopped must not keep the others down.
	_ = j.stopContainers(ctx)
	var failures []error
	for _, c := range j.Stopped {
		if !c.Ran {
			continue
		}
		if err := j.start(ctx, c); err != nil {
			failures = append(failures, err)
			remaining = append(remaining, c)
		}
	}
	if err := j.setRestartPolicies(ctx, func(c Stopped) RestartPolicy { return c.Policy }); err != nil {
		return j.Stopped, err
	}
	return remaining, errors.Join(failures...)
}

func (j Journal) start(ctx context.Context, c Stopped) error {
	attempt := func() (struct{}, error) {
		return struct{}{}, c.failed("start", j.engine().act(ctx, c.ID, "start", nil))
	}
	_, err := backoff.Retry(ctx, attempt, backoff.WithMaxElapsedTime(cmp.Or(j.startTimeout, portTimeout)))
	return err
}

// RestoreCommands returns the commands that give the containers their restart policies back.
func (j Journal) RestoreCommands() (lines []string) {
	at := map[RestartPolicy]int{}
	for _, c := range j.Stopped {
		if !c.Policy.restarts() {
			continue
		}
		if _, listed := at[c.Policy]; !listed {
			at[c.Policy] = len(lines)
			lines = append(lines, "docker update --restart "+c.Policy.String())
		}
		lines[at[c.Policy]] += " " + c.Name
	}
	return lines
}
