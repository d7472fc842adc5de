package clustercmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/imageref"
	"piccolo.io/piccolo/topology"
)

// NodeCommands returns the commands that show and configure nodes.
func (a *Commands) NodeCommands() []kit.Command {
	return []kit.Command{{
		Path:     "node",
		Usage:    "manage nodes",
		Help:     "NODE is a name or an ID.",
		Examples: []string{"piccolo node ls", "piccolo node show board-2"},
	}, {
		Path:     "node ls",
		Usage:    "list the nodes",
		Examples: []string{"piccolo node ls", "piccolo node ls -o wide"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      a.listNodes,
	}, {
		Path:     "node show",
		Args:     "NODE",
		Usage:    "show the details of a node",
		Examples: []string{"piccolo node show board-2", "piccolo node show board-2 -o yaml"},
		Flags:    []ucli.Flag{kit.StaleFlag()},
		Run:      a.showNode,
	}, {
		Path:  "node set",
		Args:  "NODE",
		Usage: "set a node's site or the ports that it publishes",
		Help: "The site is stored in the node's \"site\" label. Running containers are not moved. " +
			"On its public addresses, a new node publishes only the ports that you list with one of the two flags. " +
			"Websites require both ports 80 and 443.",
		Examples: []string{
			"piccolo node set board-2 --site farm",
			"piccolo node set cloud --public-ports 80,443",
			"piccolo node set cloud --public-ports +1883",
		},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "site", Usage: "`SITE`, such as farm; empty for the default site"},
			&ucli.StringFlag{
				Name:  "ports",
				Usage: "publish only these `PORTS` on the node: a list such as 80,443,8000-8010, none or all",
			},
			&ucli.StringFlag{
				Name:  "public-ports",
				Usage: "publish only these `PORTS` on its public addresses: a list, +LIST to add to it, none or all",
			},
		},
		Run: a.setNode,
	}, {
		Path:     "node label",
		Args:     "NODE KEY=VALUE…",
		Synopsis: "NODE KEY=VALUE… KEY-…",
		Usage:    "set or remove labels of a node",
		Help:     "KEY=VALUE sets a label and KEY- removes it.",
		Examples: []string{"piccolo node label board-2 site=barn", "piccolo node label board-2 site-"},
		Run:      a.labelNode,
	}, {
		Path:  "node rename",
		Args:  "NODE NAME",
		Usage: "rename a node",
		Help: "Nothing is restarted. " +
			"Apps pinned to the node by its old name stay on it, and no other node can take that name.",
		Examples: []string{"piccolo node rename board-2 kitchen"},
		Run:      a.renameNode,
	}, {
		Path:  "node log-level",
		Args:  "NODE LEVEL",
		Usage: "set a node's log level",
		Help: "LEVEL is debug, info, warn, error, or default to use the cluster's level. " +
			"A log_level in the node's configuration file takes precedence.",
		Examples: []string{"piccolo node log-level board-2 debug", "piccolo node log-level board-2 default"},
		Run:      a.setLogLevel,
	}, {
		Path:     "node plan",
		Synopsis: "NODE",
		Usage:    "compare a node's plan with the masters' plan, and resolve conflicts",
		Help: "After a restore from an older backup, a node may be running apps that the masters have lost. " +
			"It keeps them and reports a conflict.\nUse --accept to apply the masters' plan. " +
			"To keep the apps instead, deploy them again and remove any that you no longer want.\n" +
			"Once both plans match, the node adopts the masters' plan automatically, without restarting anything.",
		Examples: []string{
			"piccolo node plan board-2",
			"piccolo node plan board-2 --accept",
			"piccolo node plan --all --accept --yes",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "all", Usage: "select all nodes with a conflicting plan"},
			&ucli.BoolFlag{Name: "accept", Usage: "apply the masters' plan"},
			kit.YesFlag(),
		},
		Local: func(c *ucli.Context) error {
			if c.Bool("all") {
				return a.Request(c, nil, a.showPlans)
			}
			return a.Request(c, []string{"NODE"}, a.showPlans)
		},
	}}
}

// NodeLifecycleCommands returns the commands for a node's life cycle.
func (a *Commands) NodeLifecycleCommands() []kit.Command {
	return []kit.Command{{
		Path:  "node maintenance",
		Alias: "drain",
		Args:  "NODE",
		Usage: "drain a node and stop scheduling instances on it",
		Help: "Lists the instances that will move or stop. On a terminal, offers to move their volumes, prompts for " +
			"confirmation if any will stop, and waits until the node is drained.",
		Examples: []string{"piccolo node maintenance board-2", "piccolo node maintenance board-2 --dry-run",
			"piccolo node maintenance board-2 --yes --wait"},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "dry-run", Usage: "only list what would move and stop"},
			&ucli.BoolFlag{
				Name:  "move-volumes",
				Usage: "first move the volumes of services that would stop to other nodes",
			},
			&ucli.BoolFlag{Name: "wait", Usage: "wait until the node is drained", DefaultText: "on a terminal"},
			kit.YesFlag(),
		},
		Run: a.maintain,
	}, {
		Path:     "node resume",
		Args:     "NODE",
		Usage:    "end a node's maintenance",
		Examples: []string{"piccolo node resume board-2"},
		Run:      a.setStatus(topology.StatusReady, "resumed"),
	}, {
		Path:     "node approve",
		Args:     "NODE",
		Usage:    "approve a pending node",
		Examples: []string{"piccolo node approve board-2"},
		Run:      a.setStatus(topology.StatusInitializing, "approved"),
	}, {
		Path:  "node promote",
		Args:  "NODE",
		Usage: "promote a sub to master",
		Help: "The node restarts as a master. With two masters, the second is a standby; " +
			"with three, all are voters.",
		Examples: []string{"piccolo node promote board-2"},
		Run:      a.setRole(topology.RoleMaster),
	}, {
		Path:  "node demote",
		Args:  "NODE",
		Usage: "demote a master to sub",
		Help: "The node restarts as a sub and deletes its master data. " +
			"The command fails if the cluster would lose its quorum or its data.",
		Examples: []string{"piccolo node demote board-2"},
		Run:      a.setRole(topology.RoleSub),
	}, {
		Path:     "node add",
		Synopsis: boardcmd.BoardsUsage,
		Usage:    "set up new boards over SSH and add them to the cluster",
		Help: "Works like `piccolo install`, for the cluster that you are logged in to. " +
			"Without SSH, run `piccolo token create` to get a join command for the board.",
		Examples: []string{
			"piccolo node add pi@10.0.0.14",
			"piccolo node add --role master --label room=attic attic=pi@10.0.0.15",
		},
		Flags: append(boardcmd.ProvisionFlags(), &ucli.StringFlag{
			Name:        "role",
			Usage:       "`ROLE` of the boards: sub or master",
			DefaultText: "sub",
		}),
		Local: a.board.AddNodes,
	}, {
		Path:  "node rm",
		Args:  "NODE",
		Usage: "remove a node from the cluster, or reject a pending one",
		Help: "Revokes the node's certificate. " +
			"Its containers, except exclusive ones, keep running until you run `piccolo leave` on it. " +
			"Services with volumes on the node wait until it returns.",
		Examples: []string{"piccolo node rm board-2", "piccolo node rm board-2 --yes"},
		Flags:    []ucli.Flag{kit.YesFlag()},
		Run:      a.removeNode,
	}}
}

func (a *Commands) setStatus(status topology.NodeStatus, did string) kit.ServerFunc {
	return func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{Status: &status})
		return a.nodeDone(n, err, did+"; its status is "+n.Status.Word())
	}
}

func (a *Commands) listNodes(c *ucli.Context, conn *client.HTTP, _ []string) error {
	nodes, err := kit.ReadState(a.Session, c, conn, (*client.HTTP).Nodes)
	if err != nil {
		return err
	}
	if nodes.AsOf == nil {
		a.RenewMasters(nodes.Value)
	}
	return a.Print(nodes.Value, func(w io.Writer) { a.NodeTable(nodes.Value, a.leader(c, conn, nodes.Value)).Write(w) })
}

func (a *Commands) setNode(c *ucli.Context, conn *client.HTTP, args []string) error {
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
	}
	switch ports := strings.ReplaceAll(c.String("public-ports"), " ", ""); {
	case ports == "all":
		patch.PublicPorts = new(topology.AllPorts)
	case ports != "":
		patch.PublicPorts = new(topology.PortList(ports))
	}
	// An unset shell variable must not open all ports.
	emptyList := c.IsSet("ports") && patch.Ports == nil || c.IsSet("public-ports") && patch.PublicPorts == nil
	if emptyList || patch.Labels == nil && patch.Ports == nil && patch.PublicPorts == nil {
		return api.Invalidf("%s: nothing to set", c.Command.HelpName).
			WithHint("use --site SITE, or --ports or --public-ports with a list, none or all")
	}
	n, err := conn.PatchNode(c.Context, args[0], patch)
	var done []string
	if patch.Labels != nil {
		done = append(done, "is at site "+display.Sanitize(n.Site()))
	}
	if patch.Ports != nil {
		done = append(done, "offers "+offeredPorts(n.Ports))
	}
	if patch.PublicPorts != nil || patch.Ports != nil && len(n.PublicAddresses) > 0 {
		done = append(done, "opens "+publicPorts(n))
	}
	return a.nodeDone(n, err, strings.Join(done, " and "))
}

func (a *Commands) labelNode(c *ucli.Context, conn *client.HTTP, args []string) error {
	set, remove, err := kit.ParseLabels(args[1:], true)
	if err != nil {
		return err
	}
	n, err := conn.PatchNode(c.Context, args[0], api.NodePatch{Labels: kit.LabelPatch(set, remove)})
	if err != nil {
		return err
	}
	return a.Print(n, func(w io.Writer) {
		if len(n.Labels) == 0 {
			fmt.Fprintf(w, "Node %s has no labels.\n", display.Sanitize(n.Name))
			return
		}
		fmt.Fprintf(w, "Node %s has the labels %s\n",
			display.Sanitize(n.Name), display.Sanitize(display.LabelText(n.Labels)))
	})
}

func (a *Commands) renameNode(c *ucli.Context, conn *client.HTTP, arg []string) error {
	before, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n, err := conn.PatchNode(c.Context, before.Value.ID, api.NodePatch{Name: &arg[1]})
	if err != nil {
		return err
	}
	return a.PrintLine(n, "Node %s renamed to %s.\n", before.Value.Name, n.Name)
}

func (a *Commands) setLogLevel(c *ucli.Context, conn *client.HTTP, arg []string) error {
	level := arg[1]
	if level == "default" {
		level = ""
	} else if err := topology.ValidateLogLevel(level); err != nil {
		return api.Invalidf("%w", err)
	}
	n, err := conn.PatchNode(c.Context, arg[0], api.NodePatch{LogLevel: &level})
	return a.nodeDone(n, err, "now logs at level "+arg[1])
}

func (a *Commands) removeNode(c *ucli.Context, conn *client.HTTP, arg []string) error {
	found, err := conn.Node(c.Context, arg[0])
	if err != nil {
		return err
	}
	n := found.Value
	awaited, err := a.board.VolumesOn(c.Context, conn, n)
	if err != nil {
		return err
	}
	question := fmt.Sprintf("Node %s (%s) will be removed from the cluster. To return, it must join again.%s Continue?",
		display.Sanitize(n.Name), n.ID, awaited)
	if err := a.Confirm(c, question); err != nil {
		return err
	}
	before := n.Status
	n, err = conn.RemoveNode(c.Context, n.ID)
	if err := a.nodeDone(n, err, "is being removed"); err != nil {
		return err
	}
	a.ForgetNode(c.Context, conn, found.Value)
	if before != topology.StatusPending {
		a.Notef("Next, run `piccolo leave` on the node to stop its containers "+
			"(or `piccolo reset` if its daemon is not running).%s", awaited)
	}
	return nil
}

func (a *Commands) nodeDone(n topology.Node, err error, did string) error {
	if err != nil {
		return err
	}
	return a.PrintLine(n, "Node %s %s.\n", n.Name, did)
}

// leader returns the name of the leader, or "" if it is unknown or there is only one master.
func (a *Commands) leader(c *ucli.Context, conn *client.HTTP, nodes []topology.Node) string {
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

// NodeTable returns the table of `piccolo node ls`.
func (a *Commands) NodeTable(nodes []topology.Node, leader string) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"NAME", "ROLE", "STATUS", "REASONS", "IP", "VERSION", "HEARTBEAT", "AGE"},
		Tint:    map[int]func(string) display.Color{2: display.StatusColor},
	}
	if a.Wide() {
		g.Head = append(g.Head, "ID", "CPU", "MEMORY", "DISK", "LOAD", "TEMP", "PLATFORM", "LABELS")
	}
	offline := slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.Reached != nil })
	if offline {
		g.Head = slices.Insert(g.Head, 3, "REACHED", "PLAN")
	}
	for _, n := range nodes {
		heartbeat := "-"
		if n.LastHeartbeat != nil {
			heartbeat = display.Ago(*n.LastHeartbeat, a.Now())
		}
		cells := []string{
			n.Name,
			roleCell(n, leader),
			StatusCell(n),
			n.Reasons.String(),
			n.IP,
			n.Version,
			heartbeat,
			display.Age(n.CreatedAt, a.Now()),
		}
		if offline {
			cells = slices.Insert(cells, 3, reachedCell(n), planCell(n))
		}
		if a.Wide() {
			cells = append(cells, n.ID, fmt.Sprint(n.Resources.CPU),
				fmt.Sprintf("%d MiB", n.Resources.Memory), fmt.Sprintf("%d GiB", n.Resources.Disk),
				loadOf(n), temperatureOf(n), platformOf(n.Platform), display.LabelText(n.Labels))
		}
		g.Add(cells...)
	}
	return g
}

// reachedCell formats whether the queried node can reach n while it is offline.
func reachedCell(n topology.Node) string {
	if n.Reached == nil {
		return "-"
	}
	return display.YesNo(*n.Reached)
}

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

// StatusCell returns a node's status, with a suffix if the node is degraded.
func StatusCell(n topology.Node) string {
	if len(n.Degraded) > 0 {
		return n.Status.Word() + " " + display.DegradedSuffix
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

// NodePage writes the details of a node.
func (a *Commands) NodePage(w io.Writer, n topology.Node) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(w, "%-12s %s\n", name, display.OrDash(display.Sanitize(fmt.Sprintf(format, args...))))
	}
	line("Name", "%s", n.Name)
	line("ID", "%s", n.ID)
	line("Role", "%s", roleOf(n))
	if n.RoleReason != "" {
		line("Reason", "%s", n.RoleReason)
	}
	fmt.Fprintf(w, "%-12s %s for %s\n",
		"Status", a.Paint(display.StatusColor(string(n.Status)), n.Status.Word()), display.Age(n.StatusSince, a.Now()))
	if len(n.Reasons) > 0 {
		line("Reasons", "%s", n.Reasons)
	}
	if n.Lost() {
		line("Lost", "%s", display.Ago(n.LostAt(), a.Now()))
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
	line("Labels", "%s", display.LabelText(n.Labels))
	line("Joined", "%s", display.Ago(n.CreatedAt, a.Now()))
	if n.LastHeartbeat != nil {
		line("Heartbeat", "%s", display.Ago(*n.LastHeartbeat, a.Now()))
	}
	if n.PlanRevision != 0 { // a sub does not have the plans of other nodes
		line("Plan", "revision %d of %d applied", n.AppliedRevision, n.PlanRevision)
	}
	if n.Contested {
		line("", "the masters have lost this plan; "+
			"the node keeps it until you resolve the conflict: piccolo node plan %s", n.Name)
	}
	if n.ApplyError != "" {
		line("Plan error", "%s", n.ApplyError)
	}
	if n.Ports != "" {
		line("Offers", "%s", offeredPorts(n.Ports))
	}
	if len(n.PublicAddresses) > 0 {
		line("Opens", "%s", publicPorts(n))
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
			flash = display.Size(int64(u.FlashMBPerDay * 1e6))
		}
		line("Disk", "%.0f %% in use, %s/day written (extrapolated from the daemon's uptime)", u.DiskUsedPercent, flash)
		if u.Temperature != nil {
			line("Temperature", "%.0f °C", *u.Temperature)
		}
	}
}

// publicPorts describes the ports that a node serves on its public addresses.
func publicPorts(n topology.Node) string {
	where := " on a public address, but has none now"
	if len(n.PublicAddresses) > 0 {
		where = " on its public address " + n.PublicAddresses[0].String()
	}
	if len(n.PublicAddresses) > 1 {
		where += " and " + n.PublicAddresses[1].String()
	}
	limit := n.PublicLimit()
	switch {
	case limit == topology.NoPorts, n.Ports == topology.NoPorts:
		return "no ports" + where
	case limit == "":
		return "all the ports that it offers" + where
	case n.Ports != "":
		return "the ports " + display.Sanitize(string(limit)) + ", if it offers them," + where
	}
	return "the ports " + display.Sanitize(string(limit)) + where
}

func offeredPorts(l topology.PortList) string {
	switch {
	case l == "":
		return "all published ports"
	case l == topology.NoPorts:
		return "no published ports and no websites"
	case !l.HasWeb():
		return "the published ports " + display.Sanitize(string(l)) +
			", but no websites (they require ports 80 and 443)"
	}
	return "the published ports " + display.Sanitize(string(l))
}

func (a *Commands) setRole(role topology.Role) kit.ServerFunc {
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
				a.Notef("Warning: %s (run `piccolo node demote %s` to undo).",
					display.Sanitize(topology.MastersApart(nodes.Value)), display.Sanitize(n.Name))
			}
		}
		return a.nodeDone(n, err, did)
	}
}

func (a *Commands) showPlans(c *ucli.Context, conn *client.HTTP, args []string) error {
	plans, err := nodePlans(c, conn, args)
	switch {
	case err != nil:
		return err
	case c.Bool("accept"):
		return a.acceptPlans(c, conn, plans)
	case c.Bool("all"):
		return a.Print(plans, func(w io.Writer) { a.planPages(w, plans) })
	}
	return a.Print(plans[0], func(w io.Writer) { a.planPages(w, plans) })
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

func (a *Commands) planPages(w io.Writer, plans []workload.NodePlan) {
	if len(plans) == 0 {
		fmt.Fprintln(w, "No node has a conflicting plan.")
	}
	for _, p := range plans {
		switch {
		case p.Contested:
			fmt.Fprintf(w, "Node %s is keeping plan revision %d, which the masters have lost. "+
				"The masters' plan, revision %d, would make these changes:\n",
				display.Sanitize(p.Name), p.Applied, p.Revision)
		case p.Applied == p.Revision:
			fmt.Fprintf(w, "Node %s has applied the masters' plan, revision %d.\n",
				display.Sanitize(p.Name), p.Revision)
			continue
		default:
			fmt.Fprintf(w, "Node %s has not applied the masters' plan yet: revision %d instead of %d.\n",
				display.Sanitize(p.Name), p.Applied, p.Revision)
		}
		planLines(w, "start", p.Start)
		planLines(w, "stop", p.Stop)
		fmt.Fprintf(w, "  %d unchanged\n", p.Same)
		if p.Contested {
			fmt.Fprintf(w, "Run `piccolo node plan %s --accept` to apply the masters' plan.\n",
				display.Sanitize(p.Name))
		}
	}
}

func planLines(w io.Writer, verb string, list []workload.PlanChange) {
	for _, x := range list {
		image := display.Sanitize(imageref.DisplayName(x.Image))
		fmt.Fprintf(w, "  %-5s  %s (%s/%s, %s)\n",
			verb, display.Sanitize(x.Instance), display.Sanitize(x.App), display.Sanitize(x.Service), image)
	}
}

// acceptPlans applies the masters' plans to nodes with a conflicting plan.
func (a *Commands) acceptPlans(c *ucli.Context, conn *client.HTTP, plans []workload.NodePlan) error {
	for _, p := range plans {
		if !p.Contested {
			return api.Conflictf("node %s has no conflicting plan (applied revision %d, masters' revision %d)",
				p.Name, p.Applied, p.Revision)
		}
	}
	if len(plans) > 0 {
		var page strings.Builder // goes to stderr as part of the prompt
		a.planPages(&page, plans)
		a.Notef("%s", strings.TrimRight(page.String(), "\n"))
		question := fmt.Sprintf("The masters' plan will be applied to %s. Continue?", nodesOf(plans))
		if err := a.Confirm(c, question); err != nil {
			return err
		}
	}
	for _, p := range plans {
		if _, err := conn.PatchNode(c.Context, p.Node, api.NodePatch{Supersedes: &p.Applied}); err != nil {
			return err
		}
	}
	return a.PrintLine(plans, "The masters' plan now applies to %s.\n", nodesOf(plans))
}

func nodesOf(plans []workload.NodePlan) string {
	var names []string
	for _, p := range plans {
		names = append(names, display.Sanitize(p.Name))
	}
	return cmp.Or(strings.Join(names, ", "), "no nodes: none has a conflicting plan")
}

// showNode prints a node and, as text, the disks that it lists now.
func (a *Commands) showNode(c *ucli.Context, conn *client.HTTP, args []string) error {
	n, err := kit.CachedByName(a.Session, (*client.HTTP).Node)(c, conn, args)
	if err != nil {
		return err
	}
	return a.Print(n, func(w io.Writer) {
		a.NodePage(w, n)
		if n.Lost() || n.Usage == nil || c.Bool("stale") {
			return
		}
		s, _ := storage.Get.Call(c.Context, conn, n.ID) // subs do not list disks
		title := "Disks"
		for _, line := range s.Lines(n.Name) {
			fmt.Fprintf(w, "%-12s %s\n", title, display.Sanitize(line))
			title = ""
		}
	})
}
