package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	// releaseTimeout limits the wait for a removed node's name, which is held until its lease has expired.
	releaseTimeout = 3 * time.Minute
	// joinTimeout limits the wait for the new board. Any node that joins with the name meanwhile gets the old ports.
	joinTimeout = time.Hour
	// startTimeout limits the wait for the services. It allows for pulling their images to an SD card.
	startTimeout = 15 * time.Minute
)

// StartingServices is the last step of a replacement.
const StartingServices = "starting the services"

// checkpoint is the progress of a replacement.
type checkpoint struct {
	// Removed means that the old node's name is free, and Configured that the successor has its settings.
	Removed    bool `json:"removed,omitempty"`
	Configured bool `json:"configured,omitempty"`
}

// attempt is one attempt of a replacement. It has no result.
func (s *server) attempt(ctx context.Context, author auth.Principal, p plan) (any, error) {
	c := checkpoint{Configured: p.Configured}
	if err := operation.Load(ctx, &c); err != nil {
		return nil, err
	}
	if !c.Removed {
		if err := s.remove(ctx, author, p.Old, c); err != nil {
			return nil, err
		}
		c.Removed = true
		if err := operation.Save(ctx, c); err != nil {
			return nil, err
		}
	}
	if !c.Configured {
		successor, err := s.awaitSuccessor(ctx, p.Old)
		if err != nil {
			return nil, err
		}
		if err := operation.Commit(ctx, c); err != nil {
			return nil, err
		}
		if err := s.configure(ctx, author, p.Old, successor); err != nil {
			return nil, err
		}
		c.Configured = true
		if err := operation.Save(ctx, c); err != nil {
			return nil, err
		}
	}
	return nil, s.awaitServices(ctx, p)
}

// await calls done after each change of the nodes or instances, and reports whether it has returned true in time.
func (s *server) await(ctx context.Context, timeout time.Duration, done func() bool) (bool, error) {
	expired := time.After(timeout)
	for {
		changed := s.changed.Next()
		if done() {
			return true, nil
		}
		select {
		case <-changed:
		case <-expired:
			return done(), nil
		case <-ctx.Done():
			return false, context.Cause(ctx)
		}
	}
}

// remove removes the old node, unless it has returned, and waits until its name is free.
func (s *server) remove(ctx context.Context, author auth.Principal, old topology.Node, c checkpoint) error {
	if n, listed := s.listed(old.ID); listed && n.Status != topology.StatusTerminating {
		if err := operation.Commit(ctx, c); err != nil {
			return err
		}
		if err := checkDead(n, s.Now()); err != nil {
			return err
		}
		if _, err := api.RemoveNode.Run(ctx, s.Router, author, old.ID); err != nil {
			return err
		}
	}
	gone, err := s.await(ctx, releaseTimeout, func() bool {
		_, listed := s.listed(old.ID)
		return !listed
	})
	if err == nil && !gone {
		return api.Unavailablef("node %s is still being removed", old.Name).WithHint("repeat the command later")
	}
	return err
}

// awaitSuccessor waits until a node with the old one's name is Ready.
func (s *server) awaitSuccessor(ctx context.Context, old topology.Node) (successor topology.Node, _ error) {
	op.Report(ctx, op.Progress{Text: "waiting for the new board to join as " + old.Name})
	joined, err := s.await(ctx, joinTimeout, func() bool {
		successor, _ = s.Cluster.Node(old.Name) // zero until it has joined
		return successor.Status == topology.StatusReady
	})
	if err == nil && !joined {
		err = api.Unavailablef("no board has become Ready as %s within an hour", old.Name).
			WithHint("run `piccolo node replace %s USER@HOST` again", old.Name)
	}
	return successor, err
}

// configure gives the new node the settings that a join cannot set. It may be repeated.
func (s *server) configure(ctx context.Context, author auth.Principal, old, successor topology.Node) error {
	for _, patch := range Patches(old, successor) {
		change := api.NodeChange{Node: successor.ID, Patch: patch}
		if _, err := api.PatchNode.Run(ctx, s.Router, author, change); err != nil {
			return err
		}
	}
	return nil
}

// Patches returns the changes that give a successor the port lists and the former names of the old node.
func Patches(old, successor topology.Node) (patches []api.NodePatch) {
	if patch, needed := portsPatch(old, successor); needed {
		patches = append(patches, patch)
	}
	// Apps may be pinned to a former name, and a node gets one only by being renamed.
	for _, former := range old.FormerNames {
		patches = append(patches, api.NodePatch{Name: &former}, api.NodePatch{Name: &old.Name})
	}
	return patches
}

// portsPatch returns the patch that gives the successor the ports that the user had listed for the old node.
func portsPatch(old, successor topology.Node) (patch api.NodePatch, needed bool) {
	if old.Ports != "" {
		patch.Ports = &old.Ports
	}
	if listed := old.PublicPorts; listed != "" && listed != topology.Unlisted && listed != successor.PublicPorts {
		patch.PublicPorts = &old.PublicPorts
	}
	return patch, patch.Ports != nil || patch.PublicPorts != nil
}

// awaitServices waits until the old node's services are ready. It fails if they have stalled, and says why.
func (s *server) awaitServices(ctx context.Context, p plan) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startTimeout, errTooSlow)
	defer cancel()
	var w waiting
	for {
		stalled := func() bool {
			w = s.waitingServices(p.Services)
			if w.progresses {
				op.Report(ctx, op.Progress{Text: StartingServices})
			}
			return !w.progresses
		}
		_, err := s.await(ctx, startTimeout, stalled)
		resumed := false
		if err == nil {
			resumed, err = s.await(ctx, s.stallTime, func() bool { return !stalled() || len(w.reasons) == 0 })
		}
		switch {
		case len(w.reasons) == 0:
			return nil
		case err != nil && !errors.Is(err, errTooSlow):
			return err
		case !resumed:
			return api.Conflictf("node %s has been replaced, but %s", p.Old.Name, strings.Join(w.reasons, "; ")).
				WithHint("run `piccolo status` for the commands that bring the services back")
		}
	}
}

var errTooSlow = errors.New("the services have not started in time")

// waiting describes the services that are not ready.
type waiting struct {
	// reasons has a sentence for each of them.
	reasons []string
	// progresses means that one of their instances is on its way.
	progresses bool
}

func (s *server) waitingServices(refs []string) (w waiting) {
	apps, instances := s.Status().Overview()
	for _, app := range apps {
		for _, service := range app.Services {
			ref := app.Name + "/" + service.Name
			if !slices.Contains(refs, ref) || app.State == workload.AppStopped || service.Good >= service.Wanted {
				continue
			}
			reason := fmt.Sprintf("%s has %d of %d instances ready", ref, service.Good, service.Wanted)
			w.reasons = append(w.reasons, cmp.Or(service.Down, reason))
			onItsWay := func(i workload.InstanceStatus) bool {
				return i.App == app.Name && i.Service == service.Name && IsStarting(i)
			}
			w.progresses = w.progresses || slices.ContainsFunc(instances, onItsWay)
		}
	}
	return w
}

// IsStarting reports whether an instance may become ready without a person's help.
func IsStarting(i workload.InstanceStatus) bool {
	if i.Node == "" || i.Failures >= 2 {
		return false
	}
	planIsOnItsWay := i.State == workload.StatePending && i.ReasonCode == workload.ReasonPlanPending
	return planIsOnItsWay || i.State == workload.StatePulling || i.State == workload.StateStarting
}
