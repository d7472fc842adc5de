package containercmd

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// PsCommand returns `piccolo ps`.
func (a *Commands) PsCommand() kit.Command {
	return kit.Command{
		Path:     "ps",
		Args:     "[NODE]",
		Synopsis: "[NODE|APP[/SERVICE]]",
		Usage:    "list all containers, or those of a node or an app",
		Help: "Lists running containers. Use -a to include stopped ones. " +
			"If a node and an app have the same name, use --app for the app.",
		Examples: []string{
			"piccolo ps",
			"piccolo ps shop",
			"piccolo ps -a board-2",
			"piccolo ps --app shop/web",
			"piccolo ps --stats -o wide",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "include stopped containers"},
			&ucli.StringFlag{Name: "app", Usage: "show only containers of `APP[/SERVICE]`"},
			&ucli.BoolFlag{Name: "stats", Usage: "show current CPU and memory usage"},
			kit.StaleFlag(),
		},
		Run: func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			fetch := func(conn *client.HTTP, ctx context.Context) (client.Answer[[]workload.Container], error) {
				answer, err := conn.Containers(ctx, arg[0], c.Bool("stats"))
				if !kit.NotFound(err) {
					return answer, err
				}
				target, other := a.Qualify(ctx, conn, arg[0])
				if other != nil {
					return answer, other
				}
				if app, _, _ := strings.Cut(target, "/"); kit.HasApp(ctx, conn, app) {
					answer, err = conn.Containers(ctx, "", c.Bool("stats"))
					answer.Value = ofApp(answer.Value, target)
				}
				return answer, err
			}
			answer, err := kit.ReadState(a.Session, c, conn, fetch)
			if err != nil {
				return err
			}
			list := ofApp(answer.Value, c.String("app"))
			if !c.Bool("all") {
				list = alive(list)
			}
			if answer.AsOf != nil && !answer.Stale {
				a.Notef("a sub lists only its own containers; query a master to see all containers")
			}
			none := "No containers are running. Run `piccolo deploy` to start an app."
			if len(answer.Value) > 0 {
				none = "No matching containers are running. Run `piccolo ps -a` to include stopped ones."
			} else if app := startingApp(c.Context, conn, cmp.Or(arg[0], c.String("app"))); app != "" {
				none = "No containers are running yet. " +
					"Run `piccolo app show " + display.Sanitize(app) + "` to see the progress."
			}
			return a.PrintTable(list, a.containerTable(list, c.Bool("stats")), none)
		},
	}
}

// startingApp returns an app with an instance that is waiting for its container, or "". If want is set, the instance
// must match it as a NODE or an APP[/SERVICE].
func startingApp(ctx context.Context, conn *client.HTTP, want string) string {
	list, _ := conn.Instances(ctx, "") // only for a hint
	for _, i := range list.Value {
		starting := i.State == workload.StatePending ||
			i.State == workload.StatePulling ||
			i.State == workload.StateStarting
		names := []string{i.Node, i.NodeName, i.App, i.App + "/" + i.Service}
		if starting && (want == "" || slices.Contains(names, want)) {
			return i.App
		}
	}
	return ""
}

// ofApp returns the containers that match APP[/SERVICE], or all of them if want is empty.
func ofApp(list []workload.Container, want string) []workload.Container {
	if want == "" {
		return list
	}
	app, service, _ := strings.Cut(want, "/")
	return slices.DeleteFunc(append([]workload.Container{}, list...), func(c workload.Container) bool {
		return c.Labels[workload.LabelApp] != app || service != "" && c.Labels[workload.LabelService] != service
	})
}

// alive returns the containers that have a process or that need the user's intervention to run.
func alive(list []workload.Container) []workload.Container {
	return slices.DeleteFunc(append([]workload.Container{}, list...), func(c workload.Container) bool {
		return c.Reason == "" && !slices.Contains([]string{"running", "paused", "stopping", "restarting"}, c.State)
	})
}

func (a *Commands) containerTable(list []workload.Container, stats bool) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"NODE", "NAME", "IMAGE", "STATE", "HEALTH", "RESTARTS", "STARTED", "PORTS"},
	}
	if stats {
		g.Head = append(g.Head, "CPU", "MEMORY")
	}
	if a.Wide() {
		g.Head = append(g.Head, "ID", "EXIT", "CREATED")
	}
	g.Tint = map[int]func(string) display.Color{3: containerColor, 4: healthColor}
	for _, c := range list {
		started := ""
		if c.StartedAt != nil {
			started = display.Ago(*c.StartedAt, a.Now())
		}
		state := c.State
		if c.Reason != "" {
			state += " (" + c.Reason + ")"
		}
		if c.AsOf != nil { // the node is lost; this is the last known state
			state += "?"
			started = "as of " + display.Ago(*c.AsOf, a.Now())
		}
		image := imageref.DisplayName(c.Image)
		restarts := strconv.Itoa(c.Restarts)
		cells := []string{c.NodeName, c.Name, image, state, c.Health, restarts, started, portText(c.Ports)}
		if stats {
			cells = append(cells, statText(c.Stats)...)
		}
		if a.Wide() {
			shortID := c.ID[:min(12, len(c.ID))]
			cells = append(cells, shortID, strconv.Itoa(c.ExitCode), display.Ago(c.CreatedAt, a.Now()))
		}
		g.Add(cells...)
	}
	return g
}

func containerColor(state string) display.Color {
	if state == "running" {
		return display.Green
	}
	return display.Yellow
}

func healthColor(health string) display.Color {
	return map[string]display.Color{"healthy": display.Green, "unhealthy": display.Red}[health]
}

func portText(ports []workload.Port) string {
	var out []string
	for _, p := range ports {
		host := strconv.Itoa(p.HostPort)
		if p.HostIP != "" {
			host = net.JoinHostPort(p.HostIP, host)
		}
		out = append(out, fmt.Sprintf("%s→%d/%s", host, p.ContainerPort, p.Protocol))
	}
	return strings.Join(out, ", ")
}

func statText(s *workload.ContainerStats) []string {
	if s == nil {
		return []string{"", ""}
	}
	return []string{fmt.Sprintf("%.1f%%", s.CPUPercent), display.Size(int64(s.MemoryBytes))}
}

// topInterval is the refresh interval of top. It keeps the load of collecting metrics low.
const topInterval = 2 * time.Second

// TopCommand returns `piccolo top`.
func (a *Commands) TopCommand() kit.Command {
	return kit.Command{
		Path:  "top",
		Args:  "[APP[/SERVICE]]",
		Alias: "stats",
		Usage: "show live CPU and memory usage",
		Help: "Shows the containers managed by piccolo, busiest first, until Ctrl-C. " +
			"If the output is not a terminal, prints them once.\nCPU is a percentage of one core. " +
			"--nodes shows nodes instead, and --since shows their usage history. " +
			"With either flag, the argument selects a node.",
		Examples: []string{"piccolo top", "piccolo top shop/web", "piccolo top --nodes", "piccolo top --since 1d",
			"piccolo top --no-stream -o json", "piccolo stats shop"},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "no-stream", Usage: "print once and exit"},
			&ucli.BoolFlag{Name: "nodes", Usage: "show node usage from the latest heartbeats"},
			&ucli.StringFlag{Name: "since", Usage: "show node usage since `TIME`: relative (10m, 2h, 3d) or absolute"},
			&ucli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "include containers not managed by piccolo"},
		},
		Run: func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if c.IsSet("since") {
				return a.topSince(c, conn, arg[0])
			}
			if !c.Bool("no-stream") && a.IsTerminal(a.Streams.Out) && (a.Format() == "table" || a.Wide()) {
				return a.topLive(c, conn, arg[0])
			}
			list, g, err := a.topPage(c, conn, arg[0])
			if err != nil {
				return err
			}
			return a.Print(list, g.Write)
		},
	}
}

// topLive redraws the table until Ctrl-C. After the first refresh, errors are displayed and the request is retried.
func (a *Commands) topLive(c *ucli.Context, conn *client.HTTP, target string) error {
	shown := display.Screen{Out: a.Streams.Out}
	for first := true; ; first = false {
		_, g, err := a.topPage(c, conn, target)
		switch {
		case c.Context.Err() != nil:
			return nil // Ctrl-C is the normal way to stop
		case err != nil && first:
			return err
		}
		var page bytes.Buffer
		if err != nil {
			fmt.Fprintf(&page, "%s: %s\n", a.Now().Format(time.TimeOnly), display.Sanitize(kit.Classify(err).Message))
		} else {
			g.Write(&page)
		}
		if err := shown.Draw(page.String(), false); err != nil {
			return fmt.Errorf("cannot write output: %w", err)
		}
		if !wake.Sleep(c.Context, topInterval) {
			return nil
		}
	}
}

// topPage returns one sample, both as a value and as a table.
func (a *Commands) topPage(c *ucli.Context, conn *client.HTTP, target string) (any, *kit.Grid, error) {
	if c.Bool("nodes") {
		answer, err := conn.Stale().Nodes(c.Context)
		nodes := slices.DeleteFunc(answer.Value, func(n topology.Node) bool {
			return target != "" && !n.Called(target) && n.Name != target
		})
		return nodes, a.nodeUsageTable(nodes), err
	}
	list, err := a.topContainers(c, conn, target)
	return list, a.topTable(list), err
}

// topContainers returns the running containers, busiest first.
func (a *Commands) topContainers(c *ucli.Context, conn *client.HTTP, target string) ([]workload.Container, error) {
	answer, err := conn.Containers(c.Context, "", true)
	if err == nil && len(ofApp(answer.Value, target)) == 0 {
		target, err = a.Qualify(c.Context, conn, target)
	}
	if err != nil {
		return nil, err
	}
	list := ofApp(alive(answer.Value), target)
	if target == "" && !c.Bool("all") {
		list = slices.DeleteFunc(list, func(c workload.Container) bool { return c.Labels[workload.LabelApp] == "" })
	}
	stats := func(c workload.Container) workload.ContainerStats {
		if c.Stats == nil {
			return workload.ContainerStats{CPUPercent: -1}
		}
		return *c.Stats
	}
	lean.SortStableFunc(list, func(x, y workload.Container) int {
		return cmp.Or(
			cmp.Compare(stats(y).CPUPercent, stats(x).CPUPercent),
			cmp.Compare(stats(y).MemoryBytes, stats(x).MemoryBytes),
		)
	})
	return list, nil
}

func (a *Commands) topTable(list []workload.Container) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"APP", "SERVICE", "SLOT", "NODE", "CPU", "MEMORY", "LIMIT", "CONTAINER"},
	}
	for _, c := range list {
		slot := c.Labels[workload.LabelSlot]
		limit := ""
		if slot == c.Node {
			slot = ""
		}
		if c.Stats != nil && c.Stats.MemoryLimit > 0 {
			limit = display.Size(int64(c.Stats.MemoryLimit))
		}
		numbers := statText(c.Stats)
		g.Add(
			c.Labels[workload.LabelApp],
			c.Labels[workload.LabelService],
			slot,
			c.NodeName,
			numbers[0],
			numbers[1],
			limit,
			c.Name,
		)
	}
	return g
}
