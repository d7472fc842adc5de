package cli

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
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) psCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ps", Usage: "list the containers of all nodes, or of one", ArgsUsage: "[NODE]",
		Description: "Lists what runs; with -a what has stopped too.\n\n" + examples("piccolo ps", "piccolo ps -a board-2", "piccolo ps --app shop/web", "piccolo ps --stats -o wide"),
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "containers that do not run, too"},
			&ucli.StringFlag{Name: "app", Usage: "only those of `APP[/SERVICE]`"},
			&ucli.BoolFlag{Name: "stats", Usage: "CPU and memory, asked from the nodes now"},
			staleFlag(),
		},
		Action: a.serverAction([]string{"[NODE]"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			answer, err := look(a, c, conn, func(conn *client.HTTP, ctx context.Context) (client.Answer[[]workload.Container], error) {
				return conn.Containers(ctx, arg[0], c.Bool("stats"))
			})
			if err != nil {
				return err
			}
			list := ofApp(answer.Value, c.String("app"))
			if !c.Bool("all") {
				list = alive(list)
			}
			if answer.AsOf != nil && !answer.Stale {
				a.say("a sub lists its own containers only: ask a master for those of the others")
			}
			none := "No container runs here: `piccolo deploy` starts an app."
			if len(answer.Value) > 0 {
				none = "No such container runs: `piccolo ps -a` lists those that have stopped, too."
			}
			return a.printTable(list, a.containerTable(list, c.Bool("stats")), none)
		}),
	}
}

// ofApp keeps the containers of an app or of one of its services; "" keeps all.
func ofApp(list []workload.Container, want string) []workload.Container {
	if want == "" {
		return list
	}
	app, service, _ := strings.Cut(want, "/")
	out := []workload.Container{}
	for _, c := range list {
		if c.Labels[workload.LabelApp] == app && (service == "" || c.Labels[workload.LabelService] == service) {
			out = append(out, c)
		}
	}
	return out
}

// alive keeps the containers that have a process, or would have one but for a person.
func alive(list []workload.Container) []workload.Container {
	out := []workload.Container{}
	for _, c := range list {
		switch c.State {
		case "running", "paused", "stopping", "restarting":
			out = append(out, c)
		default:
			if c.Reason != "" { // it would run but for a person
				out = append(out, c)
			}
		}
	}
	return out
}

func (a *app) containerTable(list []workload.Container, stats bool) *grid {
	g := &grid{app: a, head: []string{"NODE", "NAME", "IMAGE", "STATE", "HEALTH", "RESTARTS", "STARTED", "PORTS"}}
	if stats {
		g.head = append(g.head, "CPU", "MEMORY")
	}
	if a.wide() {
		g.head = append(g.head, "ID", "EXIT", "CREATED")
	}
	g.tint = map[int]func(string) colour{3: containerColour, 4: healthColour}
	for _, c := range list {
		started := ""
		if c.StartedAt != nil {
			started = ago(*c.StartedAt, a.now())
		}
		state := c.State
		if c.Reason != "" {
			state += " (" + c.Reason + ")"
		}
		if c.AsOf != nil { // its board is lost: that was so when it was heard of last
			state += "?"
			started = "as of " + ago(*c.AsOf, a.now())
		}
		cells := []string{c.NodeName, c.Name, c.Image, state, c.Health, strconv.Itoa(c.Restarts), started, portText(c.Ports)}
		if stats {
			cells = append(cells, statText(c.Stats)...)
		}
		if a.wide() {
			cells = append(cells, c.ID[:min(12, len(c.ID))], strconv.Itoa(c.ExitCode), ago(c.CreatedAt, a.now()))
		}
		g.add(cells...)
	}
	return g
}

func containerColour(state string) colour {
	if state == "running" {
		return green
	}
	return yellow
}

func healthColour(health string) colour {
	return map[string]colour{"healthy": green, "unhealthy": red}[health]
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
	return []string{fmt.Sprintf("%.1f%%", s.CPUPercent), megabytes(s.MemoryBytes)}
}

func megabytes(bytes uint64) string { return fmt.Sprintf("%.1f MB", float64(bytes)/(1<<20)) }

// topPause lies between two pictures: boards should not be busy with telling how
// busy they are.
const topPause = 2 * time.Second

func (a *app) topCommand() *ucli.Command {
	return &ucli.Command{
		Name: "top", Aliases: []string{"stats"}, Usage: "show the CPU and memory of what runs, live", ArgsUsage: "[APP[/SERVICE]]",
		Description: "Shows the containers that piccolo runs, the busiest first, until Ctrl-C; once where the output is no terminal.\n" +
			"CPU is in percent of one processor. --nodes shows the boards instead, and --since how their figures have moved, of one if it is named.\n\n" +
			examples("piccolo top", "piccolo top shop/web", "piccolo top --nodes", "piccolo top --since 1d", "piccolo top --no-stream -o json", "piccolo stats shop"),
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "no-stream", Usage: "show it once"},
			&ucli.BoolFlag{Name: "nodes", Usage: "the boards, as their last heartbeats tell them"},
			&ucli.StringFlag{Name: "since", Usage: "the boards' figures from `TIME` on: how long ago (10m, 2h, 3d), or when"},
			&ucli.BoolFlag{Name: "all", Aliases: []string{"a"}, Usage: "containers that piccolo does not run, too"},
		},
		Action: a.serverAction([]string{"[APP[/SERVICE]]"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			if c.IsSet("since") {
				return a.topSince(c, conn, arg[0])
			}
			live := !c.Bool("no-stream") && a.terminal(a.streams.Out) && (a.format() == "table" || a.format() == "wide")
			if live {
				return a.topLive(c, conn, arg[0])
			}
			list, g, err := a.topPage(c, conn, arg[0])
			if err != nil {
				return err
			}
			return a.print(list, g.write)
		}),
	}
}

// topLive draws a picture over the last one until Ctrl-C. What fails on the way is
// shown, and tried again.
func (a *app) topLive(c *ucli.Context, conn *client.HTTP, target string) error {
	shown := picture{out: a.streams.Out}
	for first := true; ; first = false {
		_, g, err := a.topPage(c, conn, target)
		switch {
		case c.Context.Err() != nil:
			return nil // Ctrl-C is how this ends
		case err != nil && first:
			return err
		}
		var page bytes.Buffer
		if err != nil {
			fmt.Fprintf(&page, "%s: %s\n", a.now().Format(time.TimeOnly), plain(classify(err).Message))
		} else {
			g.write(&page)
		}
		if err := shown.draw(page.String(), false); err != nil {
			return fmt.Errorf("write the answer: %w", err)
		}
		if !pause(c.Context, topPause) {
			return nil
		}
	}
}

// pause waits and reports whether ctx is still there.
func pause(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// topPage is one picture, for programs and for people.
func (a *app) topPage(c *ucli.Context, conn *client.HTTP, target string) (any, *grid, error) {
	if c.Bool("nodes") {
		answer, err := conn.Stale().Nodes(c.Context)
		nodes := slices.DeleteFunc(answer.Value, func(n topology.Node) bool { return target != "" && !n.Called(target) && n.Name != target })
		return nodes, a.nodeUsageTable(nodes), err
	}
	list, err := a.topLook(c, conn, target)
	return list, a.topTable(list), err
}

// topLook asks for what runs, the busiest first.
func (a *app) topLook(c *ucli.Context, conn *client.HTTP, target string) ([]workload.Container, error) {
	answer, err := conn.Containers(c.Context, "", true)
	if err != nil {
		return nil, err
	}
	list := ofApp(alive(answer.Value), target)
	if target == "" && !c.Bool("all") {
		list = slices.DeleteFunc(list, func(c workload.Container) bool { return c.Labels[workload.LabelApp] == "" })
	}
	figure := func(c workload.Container) workload.ContainerStats {
		if c.Stats == nil {
			return workload.ContainerStats{CPUPercent: -1}
		}
		return *c.Stats
	}
	slices.SortStableFunc(list, func(x, y workload.Container) int {
		return cmp.Or(cmp.Compare(figure(y).CPUPercent, figure(x).CPUPercent), cmp.Compare(figure(y).MemoryBytes, figure(x).MemoryBytes))
	})
	return list, nil
}

func (a *app) topTable(list []workload.Container) *grid {
	g := &grid{app: a, head: []string{"APP", "SERVICE", "SLOT", "NODE", "CPU", "MEMORY", "OF", "CONTAINER"}}
	for _, c := range list {
		slot, limit := c.Labels[workload.LabelSlot], ""
		if slot == c.Node {
			slot = ""
		}
		if c.Stats != nil && c.Stats.MemoryLimit > 0 {
			limit = megabytes(c.Stats.MemoryLimit)
		}
		figures := statText(c.Stats)
		g.add(c.Labels[workload.LabelApp], c.Labels[workload.LabelService], slot, c.NodeName, figures[0], figures[1], limit, c.Name)
	}
	return g
}
