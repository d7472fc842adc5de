package listening

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	name = "listening"
	// askTimeout is short, because a node that hangs must not hold up a status or a deploy.
	askTimeout = time.Second
)

// Check returns a problem for each service of an app that does not listen on a published TCP port. Its severity is info
// if the service may still be starting. It also returns one for each node on which another program uses a published
// port. Nodes that do not respond within a second are omitted.
var Check = op.Op[string, []api.StatusProblem]{
	ID: "checkPorts", Route: "GET /api/v1/apps/{app}/closed-ports", Summary: "list the ports on which nothing listens",
	Needs: auth.AppsRead, On: auth.OfApp,
}

type checker struct {
	h *feature.Host

	mu sync.Mutex
	// passed holds the runs that listened on all their ports, so a healthy cluster's status asks no node.
	passed map[run]bool
}

// run identifies one run of a container, as part of one revision of its app.
type run struct {
	container string
	started   int64
	revision  int
}

// Serve adds the feature to a node's API.
func Serve(h *feature.Host) {
	c := &checker{h: h, passed: map[run]bool{}}
	op.Handle(h.Router, Check, func(ctx context.Context, _ auth.Principal, app string) ([]api.StatusProblem, error) {
		var taken []api.StatusProblem
		var asking sync.WaitGroup
		asking.Go(func() { taken = c.taken(ctx, app) })
		closed := c.check(ctx, func(name string) bool { return name == app })
		asking.Wait()
		return append(closed, taken...), nil
	})
	h.APIHooks.ClosedPorts = func(ctx context.Context, p auth.Principal) []api.StatusProblem {
		mayBeStarting := func(found api.StatusProblem) bool { return found.Severity == workload.SeverityInfo }
		return slices.DeleteFunc(c.check(ctx, p.Sees), mayBeStarting)
	}
}

// check returns the problems of the selected apps.
func (c *checker) check(ctx context.Context, selected func(app string) bool) []api.StatusProblem {
	subjects := slices.DeleteFunc(c.withoutPassed(c.subjects()), func(s subject) bool { return !selected(s.app) })
	answers := c.ask(ctx, subjects)
	problems := []api.StatusProblem{}
	reported := map[string]bool{}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range subjects {
		found, answered := answers[s.container]
		if !answered {
			continue
		}
		if len(without(s.ports, found.Open)) == 0 {
			c.passed[s.run] = true
			continue
		}
		s.previous = c.previousPorts(s)
		if p, ok := s.judge(found); ok && !reported[s.ref()] {
			reported[s.ref()] = true
			problems = append(problems, p)
		}
	}
	return problems
}

// subjects returns the ready instances that publish ports. It skips an app during a rollout, and after one that was
// paused, because its instances may belong to different revisions.
func (c *checker) subjects() (subjects []subject) {
	statuses, instances := c.h.Status().Overview()
	ofApp := map[string][]*workload.InstanceStatus{}
	for n, i := range instances {
		ofApp[i.App] = append(ofApp[i.App], &instances[n])
	}
	running := map[string]workload.App{}
	for _, app := range c.h.Apps() {
		running[app.Name] = app
	}
	for _, status := range statuses {
		app, readable := running[status.Name]
		if !readable || !status.Settled() || status.State == workload.AppPaused {
			continue
		}
		for _, i := range ofApp[app.Name] {
			if !i.Ready() || i.StartedAt == nil {
				continue
			}
			if ports := publishedPorts(app, i.Service); len(ports) > 0 {
				subjects = append(subjects, subject{
					run: run{
						container: i.Container,
						started:   i.StartedAt.UnixNano(),
						revision:  app.Revision,
					},
					app:              i.App,
					service:          i.Service,
					node:             i.Node,
					age:              c.h.Now().Sub(*i.StartedAt).Abs(),
					ports:            ports,
					previousRevision: status.Previous,
				})
			}
		}
	}
	return subjects
}

// previousPorts returns subject.previous. It copies all revisions, so it is only called if a port is closed.
func (c *checker) previousPorts(s subject) []int {
	for _, app := range c.h.Revisions().Revisions(s.app) {
		if app.Revision == s.previousRevision {
			return publishedPorts(app, s.service)
		}
	}
	return nil
}

// withoutPassed returns the subjects that have not passed yet, and forgets the runs that have ended.
func (c *checker) withoutPassed(all []subject) (rest []subject) {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := map[run]bool{}
	for _, s := range all {
		if c.passed[s.run] {
			current[s.run] = true
		} else {
			rest = append(rest, s)
		}
	}
	c.passed = current
	return rest
}

// ask returns the sockets of the subjects, by container ID.
func (c *checker) ask(ctx context.Context, subjects []subject) map[string]sockets {
	var containers []string
	involved := map[string]bool{}
	for _, s := range subjects {
		containers = append(containers, s.container)
		involved[s.node] = true
	}
	nodes := slices.DeleteFunc(c.h.Cluster.Nodes(), func(n topology.Node) bool {
		return !involved[n.ID] || n.Lost()
	})
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	all := map[string]sockets{}
	for _, answer := range feature.Ask[map[string]sockets](ctx, c.h, nodes, name, containers) {
		if answer.Err == nil {
			maps.Copy(all, answer.Value)
		}
	}
	return all
}
