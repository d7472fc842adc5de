package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume"
	volumebackup "piccolo.io/piccolo/node/feature/volume/backup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) nodeCommands() []command {
	return []command{{
		path: "node", usage: "manage nodes",
		help:     "NODE is a name or an ID.",
		examples: []string{"piccolo node ls", "piccolo node show board-2"},
	}, {
		path: "node ls", usage: "list the nodes",
		examples: []string{"piccolo node ls", "piccolo node ls -o wide"},
		flags:    []ucli.Flag{staleFlag()},
		run:      a.listNodes,
	}, {
		path: "node show", args: "NODE", usage: "show the details of a node",
		examples: []string{"piccolo node show board-2", "piccolo node show board-2 -o yaml"},
		flags:    []ucli.Flag{staleFlag()},
		run:      a.showNode,
	}, {
		path: "node set", args: "NODE", usage: "set a node's site or the ports that it publishes",
		help:     "The site is stored in the node's \"site\" label. Running containers are not moved. Websites require both ports 80 and 443.",
		examples: []string{"piccolo node set board-2 --site farm", "piccolo node set cloud --ports 80,443"},
		flags: []ucli.Flag{
			&ucli.StringFlag{Name: "site", Usage: "`SITE`, such as farm; empty for the default site"},
			&ucli.StringFlag{Name: "ports", Usage: "publish only these `PORTS` on the node: a list such as 80,443,8000-8010, none or all"},
		},
		run: a.setNode,
	}, {
		path: "node label", args: "NODE KEY=VALUE…", synopsis: "NODE KEY=VALUE… KEY-…", usage: "set or remove labels of a node",
		help:     "KEY=VALUE sets a label and KEY- removes it.",
		examples: []string{"piccolo node label board-2 site=barn", "piccolo node label board-2 site-"},
		run:      a.labelNode,
	}, {
		path: "node rename", args: "NODE NAME", usage: "rename a node",
		help:     "Nothing is restarted. Apps pinned to the node by its old name stay on it, and no other node can take that name.",
		examples: []string{"piccolo node rename board-2 kitchen"},
		run:      a.renameNode,
	}, {
		path: "node log-level", args: "NODE LEVEL", usage: "set a node's log level",
		help: "LEVEL is debug, info, warn, error, or default to use the cluster's level. A log_level in the node's configuration " +
			"file takes precedence.",
		examples: []string{"piccolo node log-level board-2 debug", "piccolo node log-level board-2 default"},
		run:      a.setLogLevel,
	}, {
		path: "node plan", synopsis: "NODE", usage: "compare a node's plan with the masters' plan, and resolve conflicts",
		help: "After a restore from an older backup, a node may be running apps that the masters have lost. It keeps them and " +
			"reports a conflict.\nUse --accept to apply the masters' plan. To keep the apps instead, deploy them again and " +
			"remove any that you no longer want.\nOnce both plans match, the node adopts the masters' plan automatically, " +
			"without restarting anything.",
		examples: []string{"piccolo node plan board-2", "piccolo node plan board-2 --accept", "piccolo node plan --all --accept --yes"},
		flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "all", Usage: "select all nodes with a conflicting plan"},
			&ucli.BoolFlag{Name: "accept", Usage: "apply the masters' plan"},
			yesFlag(),
		},
		local: func(c *ucli.Context) error {
			if c.Bool("all") {
				return a.request(c, nil, a.showPlans)
			}
			return a.request(c, []string{"NODE"}, a.showPlans)
		},
	}}
}

func (a *app) nodeLifecycleCommands() []command {
	return []command{{
		path: "node maintenance", alias: "drain", args: "NODE", usage: "drain a node and stop scheduling instances on it",
		help: "Lists the instances that will move or stop. On a terminal, offers to move their volumes, prompts for " +
			"confirmation if any will stop, and waits until the node is drained.",
		examples: []string{"piccolo node maintenance board-2", "piccolo node maintenance board-2 --dry-run",
			"piccolo node maintenance board-2 --yes --wait"},
		flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "dry-run", Usage: "only list what would move and stop"},
			&ucli.BoolFlag{Name: "move-volumes", Usage: "first move the volumes of services that would stop to other nodes"},
			&ucli.BoolFlag{Name: "wait", Usage: "wait until the node is drained", DefaultText: "on a terminal"},
			yesFlag(),
		},
		run: a.maintain,
	}, {
		path: "node resume", args: "NODE", usage: "end a node's maintenance",
		examples: []string{"piccolo node resume board-2"},
		run:      a.setStatus(topology.StatusReady, "resumed"),
	}, {
		path: "node approve", args: "NODE", usage: "approve a pending node",
		examples: []string{"piccolo node approve board-2"},
		run:      a.setStatus(topology.StatusInitializing, "approved"),
	}, {
		path: "node promote", args: "NODE", usage: "promote a sub to master",
		help:     "The node restarts as a master. With two masters, the second is a standby; with three, all are voters.",
		examples: []string{"piccolo node promote board-2"},
		run:      a.setRole(topology.RoleMaster),
	}, {
		path: "node demote", args: "NODE", usage: "demote a master to sub",
		help:     "The node restarts as a sub and deletes its master data. The command fails if the cluster would lose its quorum or its data.",
		examples: []string{"piccolo node demote board-2"},
		run:      a.setRole(topology.RoleSub),
	}, {
		path: "node add", synopsis: boardsUsage, usage: "set up new boards over SSH and add them to the cluster",
		help: "Works like `piccolo install`, for the cluster that you are logged in to. Without SSH, run `piccolo token create` " +
			"to get a join command for the board.",
		examples: []string{"piccolo node add pi@10.0.0.14", "piccolo node add --role master --label room=attic attic=pi@10.0.0.15"},
		flags:    append(provisionFlags(), &ucli.StringFlag{Name: "role", Usage: "`ROLE` of the boards: sub or master", DefaultText: "sub"}),
		local:    a.addNodes,
	}, {
		path: "node rm", args: "NODE", usage: "remove a node from the cluster, or reject a pending one",
		help: "Revokes the node's certificate. Its containers, except exclusive ones, keep running until you run `piccolo leave` " +
			"on it. Services with volumes on the node wait until it returns.",
		examples: []string{"piccolo node rm board-2", "piccolo node rm board-2 --yes"},
		flags:    []ucli.Flag{yesFlag()},
		run:      a.removeNode,
	}}
}

func (a *app) setStatus(status topology.NodeStatus, did string) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{Status: &status})
		return a.nodeDone(n, err, did+"; its status is "+n.Status.Word())
	}
}

func (a *app) listNodes(c *ucli.Context, conn *client.HTTP, _ []string) error {
	nodes, err := readState(a, c, conn, (*client.HTTP).Nodes)
	if err != nil {
		return err
	}
	if nodes.AsOf == nil {
		a.renewMasters(nodes.Value)
	}
	return a.print(nodes.Value, func(w io.Writer) { a.nodeTable(nodes.Value, a.leader(c, conn, nodes.Value)).write(w) })
}

func (a *app) setNode(c *ucli.Context, conn *client.HTTP, args []string) error {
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
		return api.Invalidf("%s: nothing to set", c.Command.HelpName).WithHint("use --site SITE, or --ports with a list, none or all")
	}
	n, err := conn.PatchNode(c.Context, args[0], patch)
	var done []string
	if patch.Labels != nil {
		done = append(done, "is at site "+sanitize(n.Site()))
	}
	if patch.Ports != nil {
		done = append(done, "offers "+offeredPorts(n.Ports))
	}
	return a.nodeDone(n, err, strings.Join(done, " and "))
}

func (a *app) labelNode(c *ucli.Context, conn *client.HTTP, args []string) error {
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
			fmt.Fprintf(w, "Node %s has no labels.\n", sanitize(n.Name))
			return
		}
		fmt.Fprintf(w, "Node %s has the labels %s\n", sanitize(n.Name), sanitize(labelText(n.Labels)))
	})
}

func (a *app) renameNode(c *ucli.Context, conn *client.HTTP, arg []string) error {
	before, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n, err := conn.PatchNode(c.Context, before.Value.ID, api.NodePatch{Name: &arg[1]})
	if err != nil {
		return err
	}
	return a.printLine(n, "Node %s renamed to %s.\n", before.Value.Name, n.Name)
}

func (a *app) setLogLevel(c *ucli.Context, conn *client.HTTP, arg []string) error {
	level := arg[1]
	if level == "default" {
		level = ""
	} else if err := topology.ValidateLogLevel(level); err != nil {
		return api.Invalidf("%w", err)
	}
	n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{LogLevel: &level})
	return a.nodeDone(n, err, "now logs at level "+arg[1])
}

func (a *app) removeNode(c *ucli.Context, conn *client.HTTP, arg []string) error {
	found, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n := found.Value
	awaited, err := a.volumesOn(c.Context, conn, n)
	if err != nil {
		return err
	}
	if err := a.confirm(c, fmt.Sprintf("Node %s (%s) will be removed from the cluster. To return, it must join again.%s Continue?", sanitize(n.Name), n.ID, awaited)); err != nil {
		return err
	}
	before := n.Status
	n, err = conn.RemoveNode(c.Context, n.ID)
	if err := a.nodeDone(n, err, "is being removed"); err != nil {
		return err
	}
	if before != topology.StatusPending {
		a.notef("Next, run `piccolo leave` on the node to stop its containers (or `piccolo reset` if its daemon is not running).%s", awaited)
	}
	return nil
}

func (a *app) nodeDone(n topology.Node, err error, did string) error {
	if err != nil {
		return err
	}
	return a.printLine(n, "Node %s %s.\n", n.Name, did)
}

// leader returns the name of the leader, or "" if it is unknown or there is only one master.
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
	if err != nil { // list the nodes without marking the leader
		return ""
	}
	return st.Value.Self.Leader
}

func (a *app) nodeTable(nodes []topology.Node, leader string) *grid {
	g := &grid{app: a, head: []string{"NAME", "ROLE", "STATUS", "REASONS", "IP", "VERSION", "HEARTBEAT", "AGE"}, tint: map[int]func(string) color{2: statusColor}}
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
		cells := []string{n.Name, roleCell(n, leader), statusCell(n), n.Reasons.String(), n.IP, n.Version, heartbeat, age(n.CreatedAt, a.now())}
		if offline {
			cells = slices.Insert(cells, 3, reachedCell(n), planCell(n))
		}
		if a.wide() {
			cells = append(cells, n.ID, fmt.Sprint(n.Resources.CPU), fmt.Sprintf("%d MiB", n.Resources.Memory), fmt.Sprintf("%d GiB", n.Resources.Disk),
				loadOf(n), temperatureOf(n), platformOf(n.Platform), labelText(n.Labels))
		}
		g.add(cells...)
	}
	return g
}

// reachedCell formats whether the queried node can reach n while it is offline.
func reachedCell(n topology.Node) string {
	if n.Reached == nil {
		return "-"
	}
	return yesNo(*n.Reached)
}

func yesNo(b bool) string { return map[bool]string{true: "yes", false: "no"}[b] }

func planCell(n topology.Node) string {
	if n.AppliedRevision == 0 {
		return "-"
	}
	return fmt.Sprint(n.AppliedRevision)
}

// roleOf formats a node's role, adding its store membership if that is unusual: a master that does not vote, or a sub
// that is still a member.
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

func roleCell(n topology.Node, leader string) string {
	if n.Name == leader {
		return roleOf(n) + " (leader)"
	}
	return roleOf(n)
}

// degradedSuffix follows the status of a node that some other nodes cannot reach.
const degradedSuffix = "(degraded)"

func statusCell(n topology.Node) string {
	if len(n.Degraded) > 0 {
		return n.Status.Word() + " " + degradedSuffix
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

func (a *app) nodePage(w io.Writer, n topology.Node) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-12s %s\n", name, orDash(sanitize(fmt.Sprintf(format, args...))))
	}
	line("Name", "%s", n.Name)
	line("ID", "%s", n.ID)
	line("Role", "%s", roleOf(n))
	if n.RoleReason != "" {
		line("Reason", "%s", n.RoleReason)
	}
	fmt.Fprintf(w, "%-12s %s for %s\n", "Status", a.paint(statusColor(string(n.Status)), n.Status.Word()), age(n.StatusSince, a.now()))
	if len(n.Reasons) > 0 {
		line("Reasons", "%s", n.Reasons)
	}
	if n.Lost() {
		line("Lost", "%s", ago(n.LostAt(), a.now()))
	}
	for _, l := range n.Degraded {
		line("Degraded", "%s gets no response from %s", l.From, l.To)
	}
	if n.Link != "" {
		line("Link", "%s", n.Link)
	}
	line("Address", "%s (gossip port %d)", n.IP, n.GossipPort)
	if n.TunnelIP != "" {
		line("", "behind a router or firewall: other nodes reach it through its tunnel at %s", n.TunnelIP)
	}
	if n.APIPort > 0 {
		line("API port", "%d", n.APIPort)
	}
	line("Version", "%s", n.Version)
	line("Platform", "%s %s", platformOf(n.Platform), strings.TrimSpace(n.Platform.Kernel+" "+n.Platform.Model))
	line("Resources", "%d CPU, %d MiB memory, %d GiB disk", n.Resources.CPU, n.Resources.Memory, n.Resources.Disk)
	line("Labels", "%s", labelText(n.Labels))
	line("Joined", "%s", ago(n.CreatedAt, a.now()))
	if n.LastHeartbeat != nil {
		line("Heartbeat", "%s", ago(*n.LastHeartbeat, a.now()))
	}
	if n.PlanRevision != 0 { // a sub does not have the plans of other nodes
		line("Plan", "revision %d of %d applied", n.AppliedRevision, n.PlanRevision)
	}
	if n.Contested {
		line("", "the masters have lost this plan; the node keeps it until you resolve the conflict: piccolo node plan %s", n.Name)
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
		memory := fmt.Sprintf("%d MiB in use, %d MiB available", u.MemoryUsed, u.MemoryAvailable)
		if u.MemoryOverhead > 0 {
			memory += fmt.Sprintf("; piccolo and Podman use %d MiB", u.MemoryOverhead)
		}
		line("Memory", "%s", memory)
		flash := "-" // unknown or zero
		if u.FlashMBPerDay > 0 {
			flash = size(int64(u.FlashMBPerDay * 1e6))
		}
		line("Disk", "%.0f %% in use, %s/day written (extrapolated from the daemon's uptime)", u.DiskUsedPercent, flash)
		if u.Temperature != nil {
			line("Temperature", "%.0f °C", *u.Temperature)
		}
	}
}

func offeredPorts(l topology.PortList) string {
	switch {
	case l == "":
		return "all published ports"
	case l == topology.NoPorts:
		return "no published ports and no websites"
	case !l.HasWeb():
		return "the published ports " + sanitize(string(l)) + ", but no websites (they require ports 80 and 443)"
	}
	return "the published ports " + sanitize(string(l))
}

// volumesOn returns the warnings about the volumes on n, which is being removed.
func (a *app) volumesOn(ctx context.Context, conn *client.HTTP, n topology.Node) (string, error) {
	if n.Status == topology.StatusPending {
		return "", nil
	}
	volumes, err := volume.Copies(ctx, conn, volume.VolumeQuery{})
	if err != nil {
		return "", err
	}
	warning, protected := volume.RemovalWarning(ctx, conn, n.Name)
	var names, restores []string
	for _, v := range volumes {
		if v.Node == n.ID && v.App != "" && v.Target == "" && !v.Floating && !v.Old && !protected[v.Ref()] {
			names = append(names, v.Ref())
		}
	}
	if len(names) > 0 {
		backups, _ := volumebackup.ListStatus.Call(ctx, conn, op.None{}) // older masters have none
		for _, b := range backups {
			if hint := b.RestoreHint(); hint != "" && slices.Contains(names, b.Name) {
				restores = append(restores, hint)
			}
		}
	}
	return awaitedVolumes(names, restores) + sanitize(warning), nil
}

func (a *app) setRole(role topology.Role) serverFunc {
	return func(c *ucli.Context, conn *client.HTTP, args []string) error {
		before, err := conn.Node(c.Context, args[0])
		if err != nil {
			return err
		}
		did := "is restarting as a " + string(role)
		if before.Value.Role == role {
			did = "is already a " + string(role) + "; nothing was changed"
		}
		n, err := conn.PatchNode(c.Context, before.Value.ID, api.NodePatch{Role: &role})
		if err == nil && role == topology.RoleMaster {
			if nodes, err := conn.Nodes(c.Context); err == nil && topology.MastersApart(nodes.Value) != "" {
				a.notef("Warning: %s (run `piccolo node demote %s` to undo).", sanitize(topology.MastersApart(nodes.Value)), sanitize(n.Name))
			}
		}
		return a.nodeDone(n, err, did)
	}
}

func (a *app) showPlans(c *ucli.Context, conn *client.HTTP, args []string) error {
	plans, err := nodePlans(c, conn, args)
	switch {
	case err != nil:
		return err
	case c.Bool("accept"):
		return a.acceptPlans(c, conn, plans)
	case c.Bool("all"):
		return a.print(plans, func(w io.Writer) { a.planPages(w, plans) })
	}
	return a.print(plans[0], func(w io.Writer) { a.planPages(w, plans) })
}

// nodePlans returns the plans of the named nodes or, without names, of all nodes with a conflicting plan.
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
		fmt.Fprintln(w, "No node has a conflicting plan.")
	}
	for _, p := range plans {
		switch {
		case p.Contested:
			fmt.Fprintf(w, "Node %s is keeping plan revision %d, which the masters have lost. The masters' plan, revision %d, would make these changes:\n", sanitize(p.Name), p.Applied, p.Revision)
		case p.Applied == p.Revision:
			fmt.Fprintf(w, "Node %s has applied the masters' plan, revision %d.\n", sanitize(p.Name), p.Revision)
			continue
		default:
			fmt.Fprintf(w, "Node %s has not applied the masters' plan yet: revision %d instead of %d.\n", sanitize(p.Name), p.Applied, p.Revision)
		}
		planLines(w, "start", p.Start)
		planLines(w, "stop", p.Stop)
		fmt.Fprintf(w, "  %d unchanged\n", p.Same)
		if p.Contested {
			fmt.Fprintf(w, "Run `piccolo node plan %s --accept` to apply the masters' plan.\n", sanitize(p.Name))
		}
	}
}

func planLines(w io.Writer, verb string, list []workload.PlanChange) {
	for _, x := range list {
		image := sanitize(workload.ImageName(x.Image))
		fmt.Fprintf(w, "  %-5s  %s (%s/%s, %s)\n", verb, sanitize(x.Instance), sanitize(x.App), sanitize(x.Service), image)
	}
}

// acceptPlans applies the masters' plans to nodes with a conflicting plan.
func (a *app) acceptPlans(c *ucli.Context, conn *client.HTTP, plans []workload.NodePlan) error {
	for _, p := range plans {
		if !p.Contested {
			return api.Conflictf("node %s has no conflicting plan (applied revision %d, masters' revision %d)", p.Name, p.Applied, p.Revision)
		}
	}
	if len(plans) > 0 {
		var page strings.Builder // goes to stderr as part of the prompt
		a.planPages(&page, plans)
		a.notef("%s", strings.TrimRight(page.String(), "\n"))
		if err := a.confirm(c, fmt.Sprintf("The masters' plan will be applied to %s. Continue?", nodesOf(plans))); err != nil {
			return err
		}
	}
	for _, p := range plans {
		if _, err := conn.PatchNode(c.Context, p.Node, api.NodePatch{Supersedes: &p.Applied}); err != nil {
			return err
		}
	}
	return a.printLine(plans, "The masters' plan now applies to %s.\n", nodesOf(plans))
}

func nodesOf(plans []workload.NodePlan) string {
	var names []string
	for _, p := range plans {
		names = append(names, sanitize(p.Name))
	}
	return cmp.Or(strings.Join(names, ", "), "no nodes: none has a conflicting plan")
}
