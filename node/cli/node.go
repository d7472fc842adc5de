package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) nodeCommand() *ucli.Command {
	status := func(name, usage string, want topology.NodeStatus, did func(topology.Node) string) *ucli.Command {
		return &ucli.Command{
			Name: name, Usage: usage, ArgsUsage: "NODE", Description: examples("piccolo node " + name + " board-2"),
			Action: a.serverAction([]string{"NODE"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
				n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{Status: &want})
				return a.nodeDone(n, err, did(n))
			}),
		}
	}
	now := func(did string) func(topology.Node) string {
		return func(n topology.Node) string { return did + "; it is " + n.Status.Word() + " now" }
	}
	return &ucli.Command{
		Name: "node", Usage: "list and change nodes",
		Description: "NODE is a name or an id.\n\n" + examples("piccolo node ls", "piccolo node show board-2"),
		Subcommands: []*ucli.Command{
			a.nodeListCommand(), a.nodeShowCommand(), a.nodeSetCommand(), a.nodeLabelCommand(), a.nodeRenameCommand(), a.nodeLogLevelCommand(), a.nodePlanCommand(), a.nodeExpectCommand(),
			a.nodeMaintenanceCommand(),
			status("resume", "end a node's maintenance", topology.StatusReady, now("has resumed")),
			status("approve", "let a pending node in", topology.StatusInitializing, now("is approved")),
			a.nodeRoleCommand("promote", "make a sub a master", topology.RoleMaster,
				"The node restarts as a master. Of two masters the second follows as a standby; of three, all vote."),
			a.nodeRoleCommand("demote", "make a master a sub", topology.RoleSub,
				"The node restarts as a sub and forgets what only masters hold. Refused where the cluster would lose its quorum or its data."),
			a.nodeAddCommand(), a.nodeRemoveCommand(),
		},
	}
}

// nodeDone tells what became of a node.
func (a *app) nodeDone(n topology.Node, err error, did string) error {
	if err != nil {
		return err
	}
	return a.printLine(n, "Node %s %s.\n", plain(n.Name), did)
}

func (a *app) nodeListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list the nodes", Description: examples("piccolo node ls", "piccolo node ls -o wide"),
		Flags: []ucli.Flag{staleFlag()},
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			nodes, err := look(a, c, conn, (*client.HTTP).Nodes)
			if err != nil {
				return err
			}
			if nodes.AsOf == nil {
				a.renewMasters(nodes.Value)
			}
			return a.print(nodes.Value, func(w io.Writer) { a.nodeTable(nodes.Value, a.leader(c, conn, nodes.Value)).write(w) })
		}),
	}
}

// leader is the name of the master that leads the others; empty where there are none, or it is not known.
func (a *app) leader(c *ucli.Context, conn *client.HTTP, nodes []topology.Node) string {
	masters := 0
	for _, n := range nodes {
		if n.Role == topology.RoleMaster {
			masters++
		}
	}
	if masters < 2 {
		return ""
	}
	st, err := conn.Stale().Status(c.Context)
	if err != nil { // the list is told without
		return ""
	}
	return st.Value.Self.Leader
}

func (a *app) nodeTable(nodes []topology.Node, leader string) *grid {
	g := &grid{app: a, head: []string{"NAME", "ROLE", "STATUS", "REASONS", "IP", "VERSION", "HEARTBEAT", "AGE"}, tint: map[int]func(string) colour{2: statusColour}}
	if a.wide() {
		g.head = append(g.head, "ID", "CPU", "MEMORY", "DISK", "LOAD", "TEMP", "PLATFORM", "LABELS")
	}
	offline := slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.Reached != nil })
	if offline {
		g.head = slices.Insert(g.head, 3, "REACHED", "PLAN")
	}
	for _, n := range nodes {
		heartbeat := "-"
		if n.LastHeartbeat != nil {
			heartbeat = ago(*n.LastHeartbeat, a.now())
		}
		role := roleOf(n)
		if leader == n.Name {
			role += " (leader)"
		}
		cells := []string{n.Name, role, statusWord(n), n.Reasons.String(), n.IP, n.Version, heartbeat, age(n.CreatedAt, a.now())}
		if offline {
			cells = slices.Insert(cells, 3, reachedWord(n), planWord(n))
		}
		if a.wide() {
			cells = append(cells, n.ID, fmt.Sprint(n.Resources.CPU), fmt.Sprintf("%d MB", n.Resources.Memory), fmt.Sprintf("%d GB", n.Resources.Disk),
				loadOf(n), temperatureOf(n), platformOf(n.Platform), labelText(n.Labels))
		}
		g.add(cells...)
	}
	return g
}

// reachedWord says whether the node that answers, without a master, sees another.
func reachedWord(n topology.Node) string {
	switch {
	case n.Reached == nil:
		return "-"
	case *n.Reached:
		return "yes"
	}
	return "no"
}

func planWord(n topology.Node) string {
	if n.AppliedRevision == 0 {
		return "-"
	}
	return fmt.Sprint(n.AppliedRevision)
}

// roleOf is a node's role, with what it is in the store where that is not what
// one would think: a master that has no vote, a sub that has one still.
func roleOf(n topology.Node) string {
	usual := topology.SeatNone
	if n.Role == topology.RoleMaster {
		usual = topology.SeatVoter
	}
	if n.Seat == usual || n.Seat == topology.SeatNone {
		return string(n.Role)
	}
	return fmt.Sprintf("%s (%s)", n.Role, n.Seat)
}

// degradedWord stands beside the status of a node that some do not reach.
const degradedWord = "(degraded)"

func statusWord(n topology.Node) string {
	if len(n.Degraded) > 0 {
		return n.Status.Word() + " " + degradedWord
	}
	return n.Status.Word()
}

func loadOf(n topology.Node) string {
	if n.Usage == nil {
		return ""
	}
	return fmt.Sprintf("%.2f", n.Usage.Load1)
}

func temperatureOf(n topology.Node) string {
	if n.Usage == nil || n.Usage.Temperature == nil {
		return ""
	}
	return fmt.Sprintf("%.0f°C", *n.Usage.Temperature)
}

func platformOf(p topology.Platform) string {
	if p.OS == "" {
		return ""
	}
	return p.OS + "/" + p.Arch + p.Variant
}

func labelText(labels map[string]string) string {
	var out []string
	for _, k := range slices.Sorted(maps.Keys(labels)) {
		out = append(out, k+"="+labels[k])
	}
	return strings.Join(out, ",")
}

func (a *app) nodeShowCommand() *ucli.Command {
	return &ucli.Command{
		Name: "show", Usage: "show one node", ArgsUsage: "NODE", Description: examples("piccolo node show board-2", "piccolo node show board-2 -o yaml"),
		Flags: []ucli.Flag{staleFlag()},
		Action: a.serverAction([]string{"NODE"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			n, err := look(a, c, conn, func(conn *client.HTTP, ctx context.Context) (client.Answer[topology.Node], error) {
				return conn.Node(ctx, arg[0])
			})
			if err != nil {
				return err
			}
			return a.print(n.Value, func(w io.Writer) { a.nodePage(w, n.Value) })
		}),
	}
}

func (a *app) nodePage(w io.Writer, n topology.Node) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-12s %s\n", name, orDash(plain(fmt.Sprintf(format, args...))))
	}
	line("Name", "%s", n.Name)
	line("ID", "%s", n.ID)
	line("Role", "%s", roleOf(n))
	if n.RoleReason != "" {
		line("Reason", "%s", n.RoleReason)
	}
	fmt.Fprintf(w, "%-12s %s since %s\n", "Status", a.paint(statusColour(string(n.Status)), n.Status.Word()), age(n.StatusSince, a.now()))
	if len(n.Reasons) > 0 {
		line("Reasons", "%s", n.Reasons)
	}
	if n.Lost() {
		line("Lost", "%s", ago(n.LostAt(), a.now()))
	}
	for _, l := range n.Degraded {
		line("Degraded", "%s gets no answer from %s", l.From, l.To)
	}
	if n.Link != "" {
		line("Link", "%s", n.Link)
	}
	line("Address", "%s (gossip port %d)", n.IP, n.GossipPort)
	if n.TunnelIP != "" {
		line("", "behind a router or firewall: the other nodes reach it at %s, by its tunnel", n.TunnelIP)
	}
	if n.APIPort > 0 {
		line("API port", "%d", n.APIPort)
	}
	line("Version", "%s", n.Version)
	line("Platform", "%s %s", platformOf(n.Platform), strings.TrimSpace(n.Platform.Kernel+" "+n.Platform.Model))
	line("Resources", "%d CPU, %d MB memory, %d GB disk", n.Resources.CPU, n.Resources.Memory, n.Resources.Disk)
	line("Labels", "%s", labelText(n.Labels))
	line("Joined", "%s", ago(n.CreatedAt, a.now()))
	if n.LastHeartbeat != nil {
		line("Heartbeat", "%s", ago(*n.LastHeartbeat, a.now()))
	}
	if n.PlanRevision != 0 { // a sub does not know the plans of others
		line("Plan", "revision %d of %d applied", n.AppliedRevision, n.PlanRevision)
	}
	if n.Contested {
		line("", "which the masters have lost; it is kept until you choose: piccolo node plan %s", n.Name)
	}
	if n.ApplyError != "" {
		line("Plan error", "%s", n.ApplyError)
	}
	if n.Ports != "" {
		line("Offers", "%s", offeredPorts(n.Ports))
	}
	if n.LogLevel != "" {
		line("Log level", "%s", n.LogLevel)
	}
	if u := n.Usage; u != nil {
		line("CPU", "%.1f %% in use, load %.2f", u.CPUPercent, u.Load1)
		memory := fmt.Sprintf("%d MB in use, %d MB available", u.MemoryUsed, u.MemoryAvailable)
		if u.MemoryOverhead > 0 {
			memory += fmt.Sprintf("; piccolo and Podman hold %d MB", u.MemoryOverhead)
		}
		line("Memory", "%s", memory)
		flash := "-" // not known yet, or nothing
		if u.FlashMBPerDay > 0 {
			flash = fmt.Sprintf("%.1f", u.FlashMBPerDay)
		}
		line("Disk", "%.0f %% in use, %s MB/day written to its disks", u.DiskUsedPercent, flash)
		if u.Temperature != nil {
			line("Temperature", "%.0f °C", *u.Temperature)
		}
	}
}

func (a *app) nodeLabelCommand() *ucli.Command {
	return &ucli.Command{
		Name: "label", Usage: "set or remove labels of a node", ArgsUsage: "NODE KEY=VALUE… KEY-…",
		Description: "KEY=VALUE sets a label, KEY- removes it.\n\n" + examples("piccolo node label board-2 site=barn", "piccolo node label board-2 site-"),
		Action: a.serverAction([]string{"NODE", "KEY=VALUE…"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			set, remove, err := parseLabels(args[1:], true)
			if err != nil {
				return err
			}
			n, err := conn.PatchNode(c.Context, args[0], api.NodePatch{Labels: labelPatch(set, remove)})
			if err != nil {
				return err
			}
			return a.print(n, func(w io.Writer) {
				if len(n.Labels) == 0 {
					fmt.Fprintf(w, "Node %s has no labels.\n", plain(n.Name))
					return
				}
				fmt.Fprintf(w, "Node %s has the labels %s\n", plain(n.Name), plain(labelText(n.Labels)))
			})
		}),
	}
}

func (a *app) nodeSetCommand() *ucli.Command {
	return &ucli.Command{
		Name: "set", Usage: "set a node's site, or the published ports that it offers", ArgsUsage: "NODE",
		Description: "The site is the node's label \"site\". Nothing that runs moves. Websites need both ports 80 and 443.\n\n" +
			examples("piccolo node set board-2 --site farm", "piccolo node set cloud --ports 80,443"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "site", Usage: "`SITE`, such as farm; empty for the one of all nodes without a site"},
			&ucli.StringFlag{Name: "ports", Usage: "offer only these published `PORTS`, such as 80,443,8000-8010; or none, or all"},
		},
		Action: a.serverAction([]string{"NODE"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			var patch api.NodePatch
			if c.IsSet("site") {
				patch.Labels = map[string]*string{topology.SiteLabel: nil}
				if site := c.String("site"); site != "" {
					patch.Labels[topology.SiteLabel] = &site
				}
			}
			switch ports := strings.ReplaceAll(c.String("ports"), " ", ""); {
			case ports == "all":
				patch.Ports = new(topology.PortList)
			case ports != "":
				patch.Ports = new(topology.PortList(ports))
			case c.IsSet("ports") || !c.IsSet("site"): // an unset shell variable must not open all ports
				return api.Invalidf("%s: there is nothing to set", c.Command.HelpName).WithHint("say --site SITE, or --ports with a list, none or all")
			}
			n, err := conn.PatchNode(c.Context, args[0], patch)
			var done []string
			if patch.Labels != nil {
				done = append(done, "is at site "+plain(n.Site()))
			}
			if patch.Ports != nil {
				done = append(done, "offers "+offeredPorts(n.Ports))
			}
			return a.nodeDone(n, err, strings.Join(done, " and "))
		}),
	}
}

// offeredPorts describes a node's list of ports.
func offeredPorts(l topology.PortList) string {
	switch {
	case l == "":
		return "all published ports"
	case l == topology.NoPorts:
		return "no published ports and no websites"
	case !l.HasWeb():
		return "the published ports " + plain(string(l)) + ", and no websites: they need 80 and 443"
	}
	return "the published ports " + plain(string(l))
}

func (a *app) nodeRenameCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rename", Usage: "give a node another name", ArgsUsage: "NODE NAME",
		Description: "Nothing restarts. Apps that are bound to the node by its old name stay there, and no other node can get that name.\n\n" + examples("piccolo node rename board-2 kitchen"),
		Action: a.serverAction([]string{"NODE", "NAME"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			before, err := conn.Node(c.Context, arg[0])
			if err != nil {
				return err
			}
			n, err := conn.PatchNode(c.Context, before.Value.ID, api.NodePatch{Name: &arg[1]})
			if err != nil {
				return err
			}
			return a.printLine(n,
				"Node %s is called %s now.\n", plain(before.Value.Name), plain(n.Name))
		}),
	}
}

func (a *app) nodeLogLevelCommand() *ucli.Command {
	return &ucli.Command{
		Name: "log-level", Usage: "set a node's own log level", ArgsUsage: "NODE LEVEL",
		Description: "LEVEL is debug, info, warn or error, or default for the cluster's. A node that has a log_level in its own configuration keeps that.\n\n" + examples("piccolo node log-level board-2 debug", "piccolo node log-level board-2 default"),
		Action: a.serverAction([]string{"NODE", "LEVEL"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			level := arg[1]
			if level == "default" {
				level = ""
			} else if err := topology.ValidateLogLevel(level); err != nil {
				return api.Invalidf("%w", err)
			}
			n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{LogLevel: &level})
			return a.nodeDone(n, err, "logs at level "+arg[1])
		}),
	}
}

func (a *app) nodeRemoveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "rm", Aliases: []string{"remove"}, Usage: "take a node out of the cluster, or reject a pending one", ArgsUsage: "NODE",
		Description: "Its certificate is worthless from then on; its containers run on, but for exclusive ones, until `piccolo leave` there. Services whose volumes are on it wait until it is back.\n\n" + examples("piccolo node rm board-2", "piccolo node rm board-2 --yes"),
		Flags:       []ucli.Flag{yesFlag()},
		Action: a.serverAction([]string{"NODE"}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
			found, err := conn.Node(c.Context, arg[0])
			if err != nil {
				return err
			}
			n := found.Value
			awaited, err := a.volumesOn(c.Context, conn, n)
			if err != nil {
				return err
			}
			if err := a.confirm(c, fmt.Sprintf("Node %s (%s) is taken out of the cluster; to come back it must join again.%s Go on?", plain(n.Name), n.ID, awaited)); err != nil {
				return err
			}
			before := n.Status
			n, err = conn.RemoveNode(c.Context, n.ID)
			if err := a.nodeDone(n, err, "is being removed"); err != nil {
				return err
			}
			if before != topology.StatusPending {
				a.say("Then, on the board: `piccolo leave`, which stops its containers (or `piccolo reset`, where its daemon does not run).%s", awaited)
			}
			return nil
		}),
	}
}

// volumesOn says what becomes of the services whose volumes are on a node that goes.
func (a *app) volumesOn(ctx context.Context, conn *client.HTTP, n topology.Node) (string, error) {
	if n.Status == topology.StatusPending {
		return "", nil
	}
	volumes, err := conn.Volumes(ctx, "")
	if err != nil {
		return "", err
	}
	var names []string
	for _, v := range volumes.Value {
		if v.Node == n.ID && v.App != "" && !v.Floating {
			names = append(names, v.App+"/"+v.Volume)
		}
	}
	return awaitedVolumes(names), nil
}

// nodeRoleCommand gives a node another role.
func (a *app) nodeRoleCommand(name, usage string, role topology.Role, what string) *ucli.Command {
	return &ucli.Command{
		Name: name, Usage: usage, ArgsUsage: "NODE", Description: what + "\n\n" + examples("piccolo node "+name+" board-2"),
		Action: a.serverAction([]string{"NODE"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			before, err := conn.Node(c.Context, args[0])
			if err != nil {
				return err
			}
			did := "becomes a " + string(role) + "; it restarts for that"
			if before.Value.Role == role {
				did = "is a " + string(role) + " already; nothing was changed"
			}
			n, err := conn.PatchNode(c.Context, before.Value.ID, api.NodePatch{Role: &role})
			if err == nil && role == topology.RoleMaster {
				if nodes, err := conn.Nodes(c.Context); err == nil && topology.MastersApart(nodes.Value) != "" {
					a.say("Warning: %s (`piccolo node demote %s` undoes it).", plain(topology.MastersApart(nodes.Value)), plain(n.Name))
				}
			}
			return a.nodeDone(n, err, did)
		}),
	}
}

func (a *app) nodePlanCommand() *ucli.Command {
	return &ucli.Command{
		Name: "plan", Usage: "show what the masters' plan would change on a node, and choose where they differ", ArgsUsage: "NODE",
		Description: "After a restore from an older backup a node may run what the masters have lost. It keeps that, and says so, until you choose:\n" +
			"--accept makes the masters' plan count. To keep what the node runs instead, deploy the missing app again and remove what is\n" +
			"not to come back: as soon as both say the same, the node comes over by itself, and nothing restarts.\n\n" +
			examples("piccolo node plan board-2", "piccolo node plan board-2 --accept", "piccolo node plan --all --accept --yes"),
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "all", Usage: "all nodes that keep their own plan"},
			&ucli.BoolFlag{Name: "accept", Usage: "make the masters' plan count there"},
			yesFlag(),
		},
		Action: func(c *ucli.Context) error {
			var names []string
			if !c.Bool("all") {
				names = []string{"NODE"}
			}
			return a.ask(c, names, func(c *ucli.Context, conn *client.HTTP, args []string) error {
				plans, err := nodePlans(c, conn, args)
				if err != nil {
					return err
				}
				if c.Bool("accept") {
					return a.acceptPlans(c, conn, plans)
				}
				if c.Bool("all") {
					return a.print(plans, func(w io.Writer) { a.planPages(w, plans) })
				}
				return a.print(plans[0], func(w io.Writer) { a.planPages(w, plans) })
			})
		},
	}
}

// nodePlans are those of the nodes that were named, or of all that keep their own.
func nodePlans(c *ucli.Context, conn *client.HTTP, names []string) ([]workload.NodePlan, error) {
	if len(names) == 0 {
		nodes, err := conn.Nodes(c.Context)
		if err != nil {
			return nil, err
		}
		for _, n := range nodes.Value {
			if n.Contested {
				names = append(names, n.ID)
			}
		}
	}
	plans := []workload.NodePlan{}
	for _, name := range names {
		p, err := conn.NodePlan(c.Context, name)
		if err != nil {
			return nil, err
		}
		plans = append(plans, p.Value)
	}
	return plans, nil
}

func (a *app) planPages(w io.Writer, plans []workload.NodePlan) {
	if len(plans) == 0 {
		fmt.Fprintln(w, "No node keeps a plan of its own.")
	}
	for _, p := range plans {
		switch {
		case p.Contested:
			fmt.Fprintf(w, "Node %s keeps its plan, revision %d, which the masters have lost. By theirs, revision %d:\n", plain(p.Name), p.Applied, p.Revision)
		case p.Applied == p.Revision:
			fmt.Fprintf(w, "Node %s obeys the masters' plan, revision %d.\n", plain(p.Name), p.Revision)
			continue
		default:
			fmt.Fprintf(w, "Node %s has not obeyed the masters' plan yet: revision %d instead of %d.\n", plain(p.Name), p.Applied, p.Revision)
		}
		a.planLines(w, "start", p.Start)
		a.planLines(w, "stop", p.Stop)
		fmt.Fprintf(w, "  %d would stay as they are\n", p.Same)
		if p.Contested {
			fmt.Fprintf(w, "`piccolo node plan %s --accept` makes the masters' plan count.\n", plain(p.Name))
		}
	}
}

func (*app) planLines(w io.Writer, verb string, list []workload.PlanChange) {
	for _, x := range list {
		fmt.Fprintf(w, "  %-5s  %s (%s/%s, %s)\n", verb, plain(x.Instance), plain(x.App), plain(x.Service), plain(x.Image))
	}
}

// acceptPlans makes the masters' plans count on nodes that keep their own.
func (a *app) acceptPlans(c *ucli.Context, conn *client.HTTP, plans []workload.NodePlan) error {
	for _, p := range plans {
		if !p.Contested {
			return api.Conflictf("make the masters' plan count on %s: it keeps none of its own (it obeys revision %d, theirs is %d)", p.Name, p.Applied, p.Revision)
		}
	}
	if len(plans) > 0 {
		var page strings.Builder // it is what is asked about, not the answer
		a.planPages(&page, plans)
		a.say("%s", strings.TrimRight(page.String(), "\n"))
		if err := a.confirm(c, fmt.Sprintf("The masters' plan counts on %s from now on. Go on?", nodesOf(plans))); err != nil {
			return err
		}
	}
	for _, p := range plans {
		if _, err := conn.PatchNode(c.Context, p.Node, api.NodePatch{Supersedes: &p.Applied}); err != nil {
			return err
		}
	}
	return a.printLine(plans, "The masters' plan counts on %s.\n", nodesOf(plans))
}

// nodesOf names the nodes of plans.
func nodesOf(plans []workload.NodePlan) string {
	var names []string
	for _, p := range plans {
		names = append(names, plain(p.Name))
	}
	if len(names) == 0 {
		return "no node: none keeps its own"
	}
	return strings.Join(names, ", ")
}
