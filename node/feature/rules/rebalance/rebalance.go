package rebalance

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	name = "rebalance"
	// calm is how long the nodes must stay unchanged before a pass begins.
	calm = 10 * time.Minute
	// recheck is the longest delay before the end of a rollout is noticed.
	recheck = 15 * time.Second
)

// Serve adds the rule.
func Serve(h *feature.Host, t *action.Table) {
	r := &rebalancer{cluster: hosted{h}, now: time.Now}
	t.Do[name] = r.act
	t.Builtins = append(t.Builtins, func() []action.Builtin {
		return []action.Builtin{{
			Rule:    workload.Rule{Name: name, Do: name},
			Trigger: "nodes unchanged for 10m",
			Due:     r.due,
		}}
	})
}

// cluster is what the rule reads and changes.
type cluster interface {
	// state returns the rebalance setting, and a text that changes whenever a node comes or goes.
	state() (setting, nodes string)
	unbalanced(all bool) (services, rollingOut []string, err error)
	restart(ctx context.Context, c action.Call, app, service string) error
}

type hosted struct{ *feature.Host }

func (h hosted) state() (setting, nodes string) {
	for _, n := range h.Cluster.Nodes() {
		if n.Status == topology.StatusReady {
			nodes += fmt.Sprintln(n.ID, n.StatusSince.UnixNano())
		}
	}
	return h.Planner().RebalanceSetting(), nodes
}

func (h hosted) unbalanced(all bool) (services, rollingOut []string, err error) {
	return h.Planner().Unbalanced(all)
}

func (h hosted) restart(ctx context.Context, c action.Call, app, service string) error {
	return h.Deployer().Restart(ctx, app, c.Change(""), service)
}

// rebalancer makes one pass over the services after each change of the nodes or of the setting.
type rebalancer struct {
	cluster cluster
	now     func() time.Time

	mu             sync.Mutex
	setting, nodes string
	pass           pass
}

type pass struct {
	begins time.Time
	over   bool
	// restarted lists services as APP/SERVICE. app is the app of the last one.
	restarted []string
	app       string
}

// observe schedules a new pass if the nodes or the setting have changed.
func (r *rebalancer) observe() {
	if setting, nodes := r.cluster.state(); setting != r.setting || nodes != r.nodes {
		r.setting = setting
		r.nodes = nodes
		r.pass = pass{begins: r.now().Add(calm), over: setting == "off"}
	}
}

// next returns the service to restart now, or "". It ends the pass when no service is left and no
// rollout can reveal one.
func (r *rebalancer) next() (string, error) {
	services, rollingOut, err := r.cluster.unbalanced(r.setting == "all")
	if err != nil || slices.Contains(rollingOut, r.pass.app) {
		return "", err
	}
	for _, s := range services {
		if !slices.Contains(r.pass.restarted, s) {
			return s, nil
		}
	}
	r.pass.over = len(rollingOut) == 0
	return "", nil
}

func (r *rebalancer) due() (bool, time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.observe()
	if r.pass.over {
		return false, 0
	}
	if left := r.pass.begins.Sub(r.now()); left > 0 {
		return false, left
	}
	service, _ := r.next() // the scheduler reports the same errors
	return service != "", recheck
}

// act restarts one service. A manual run also begins a new pass, whatever the setting.
func (r *rebalancer) act(ctx context.Context, c action.Call) (string, error) {
	r.mu.Lock()
	r.observe()
	if c.Manual {
		r.pass = pass{app: r.pass.app}
	}
	var key string
	var err error
	if !r.pass.over && !r.now().Before(r.pass.begins) {
		key, err = r.next()
	}
	app, service, found := strings.Cut(key, "/")
	if found { // also if the restart fails, so that it is not repeated
		r.pass.restarted = append(r.pass.restarted, key)
		r.pass.app = app
	}
	r.mu.Unlock()
	if !found {
		return "", err
	}
	if err := r.cluster.restart(ctx, c, app, service); err != nil {
		return "", fmt.Errorf("cannot restart %s: %w", key, err)
	}
	return "restarting " + key + " to spread its instances", nil
}
