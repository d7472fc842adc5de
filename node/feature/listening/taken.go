package listening

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const (
	takenName = "taken-ports"
	// takenFormat is the first in which nodes answer takenName.
	takenFormat = 6
)

// serveTaken answers a list of published ports with those that other programs on the node are using.
func serveTaken(n *feature.Node) {
	n.Handle(takenName, func(_ context.Context, request json.RawMessage, s io.ReadWriter) error {
		var ports []workload.PublishedPort
		if err := json.Unmarshal(request, &ports); err != nil {
			return fmt.Errorf("decode the list of ports: %w", err)
		}
		free := func(p workload.PublishedPort) bool { return n.PortTaken == nil || !n.PortTaken(p) }
		return json.NewEncoder(s).Encode(slices.DeleteFunc(ports, free))
	})
}

// taken returns a problem for each node on which another program uses a port that an app publishes on every node. It
// asks the nodes, because they raise their alert only if the conflict lasts, which is after a deploy has ended.
func (c *checker) taken(ctx context.Context, appName string) (problems []api.StatusProblem) {
	app, err := c.h.Revisions().Running(appName)
	record, _, _ := c.h.Rollout(appName)
	if err != nil || record.Stopped {
		return nil
	}
	ports := portsOnEveryNode(app)
	if len(ports) == 0 {
		return nil
	}
	nodes := slices.DeleteFunc(c.h.Cluster.Nodes(), func(n topology.Node) bool {
		return n.Format < takenFormat || n.Lost() || n.Ports == topology.NoPorts
	})
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for _, answer := range feature.Ask[[]workload.PublishedPort](ctx, c.h, nodes, takenName, ports) {
		var taken []string
		for _, p := range ports {
			if answer.Node.Ports.Has(p.HostPort) && slices.Contains(answer.Value, p) {
				taken = append(taken, p.String())
			}
		}
		if len(taken) > 0 {
			problems = append(problems, takenProblem(appName, answer.Node.Name, taken))
		}
	}
	return problems
}

// portsOnEveryNode returns the numbers and protocols of the ports that every node publishes for an app.
func portsOnEveryNode(app workload.App) (ports []workload.PublishedPort) {
	const maxPorts = 1000 // the request must fit in workload.MaxFeatureBytes
	for _, s := range app.Services {
		for _, p := range s.Spec.Ports {
			port := workload.PublishedPort{HostPort: p.HostPort, Protocol: p.Protocol}
			if s.Spec.Everywhere(p) && len(ports) < maxPorts && !slices.Contains(ports, port) {
				ports = append(ports, port)
			}
		}
	}
	return ports
}

func takenProblem(app, node string, ports []string) api.StatusProblem {
	list := strings.Join(ports[:min(len(ports), portsShown)], ", ")
	return api.StatusProblem{
		Kind:     workload.AlertPorts,
		Severity: workload.SeverityWarning,
		App:      app,
		Message:  fmt.Sprintf("another program on %s uses port %s, so requests there do not reach %s", node, list, app),
		Hint:     "run `sudo ss -lntup` on " + node + " to find it and stop it, or publish another port",
	}
}
