package rules

import (
	"context"
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (s *server) restart(ctx context.Context, c action.Call) (string, error) {
	var services []string
	for _, r := range c.Rules {
		services = append(services, r.Service)
	}
	message := "restarting " + strings.Join(services, ", ")
	return message, s.Deployer().Restart(ctx, c.App.Name, c.Change(""), services...)
}

// scale adds or removes one replica. It is called with one rule at a time.
func (s *server) scale(ctx context.Context, c action.Call) (string, error) {
	r := c.Rules[0]
	record, _, _ := s.Rollout(c.App.Name)
	from := c.App.WithReplicas(record.Replicas).Service(r.Service).Replicas
	to := from + 1
	if r.Do == workload.DoShrink {
		to = from - 1
	}
	if r.Do == workload.DoGrow && to > r.To || r.Do == workload.DoShrink && to < r.To {
		return "", nil
	}
	message := fmt.Sprintf("scaled from %d to %d replicas", from, to)
	return message, s.Deployer().SetReplicas(ctx, c.App.Name, c.Change(""), r.Service, to)
}

func scales(r workload.Rule) bool { return r.Do == workload.DoGrow || r.Do == workload.DoShrink }

// isLevel reports whether a rule has an effect while it is on, instead of an action.
func isLevel(r workload.Rule) bool { return r.Do == workload.DoAlert || r.Do == workload.DoSet }

// autoscaleRules returns the rules that a stands for. A replica is removed only if the others then stay below 80 % of
// the target, so that noise does not add it again.
func autoscaleRules(a *workload.Autoscale) []workload.Rule {
	if a == nil {
		return nil
	}
	total := "service.cpu * service.replicas"
	target := a.CPU
	switch {
	case a.Signal != "":
		total = "signals." + a.Signal
		target = a.PerInstance
	case a.Memory > 0:
		total = "service.memory * service.replicas"
		target = a.Memory
	}
	mean := strings.TrimSuffix(total+" / service.replicas", " * service.replicas / service.replicas")
	return []workload.Rule{{
		Name: "grow", Do: workload.DoGrow, To: a.Max, For: topology.Duration(time.Minute),
		When: fmt.Sprintf("service.replicas < %d && %s > %g", a.Max, mean, target),
	}, {
		Name: "shrink", Do: workload.DoShrink, To: a.Min, For: topology.Duration(5 * time.Minute),
		When: fmt.Sprintf("service.replicas > %d && %s / (service.replicas - 1) < %g", a.Min, total, target*4/5),
	}}
}
