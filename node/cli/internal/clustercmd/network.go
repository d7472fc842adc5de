package clustercmd

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// NetworkCommands returns the commands below `piccolo network`.
func (a *Commands) NetworkCommands() []kit.Command {
	return []kit.Command{{
		Path:     "network",
		Usage:    "inspect the cluster network",
		Examples: []string{"piccolo network ls", "piccolo network show shop/web", "piccolo network ls --links"},
	}, {
		Path:     "network ls",
		Usage:    "list networks, their services and how many instances are serving",
		Help:     "Each service has a fixed address. PORTS lists the ports published on every node.",
		Examples: []string{"piccolo network ls", "piccolo network ls --links", "piccolo network ls -o json"},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "links", Usage: "test the links from the queried node to the other nodes instead"},
			kit.StaleFlag(),
		},
		Run: a.listNetworks,
	}, {
		Path:  "network show",
		Args:  "NETWORK|APP|SERVICE|APP/SERVICE",
		Usage: "show the names, ports and endpoints of services",
		Examples: []string{
			"piccolo network show shop/web",
			"piccolo network show shop",
			"piccolo network show shop_default",
			"piccolo network show shop/web -o json",
		},
		Flags: []ucli.Flag{kit.StaleFlag()},
		Run:   a.showNetwork,
	}}
}

func (a *Commands) listNetworks(c *ucli.Context, conn *client.HTTP, _ []string) error {
	if c.Bool("links") {
		links, err := conn.NetworkLinks(c.Context)
		if err != nil {
			return err
		}
		return a.PrintTable(links.Value, a.linkTable(links.Value),
			"No links found. The cluster network is created when the first app is deployed.")
	}
	answer, err := kit.ReadState(a.Session, c, conn, (*client.HTTP).Network)
	if err != nil {
		return err
	}
	return a.PrintTable(answer.Value, a.networkTable(answer.Value), "No apps are on the cluster network yet.")
}

func (a *Commands) showNetwork(c *ucli.Context, conn *client.HTTP, arg []string) error {
	answer, err := kit.ReadState(a.Session, c, conn, (*client.HTTP).Network)
	if err != nil {
		return err
	}
	services := slices.DeleteFunc(answer.Value.Services, func(v api.NetworkService) bool {
		return !slices.Contains([]string{v.App, v.Service, v.App + "/" + v.Service}, arg[0]) && !isOnNetwork(v, arg[0])
	})
	if len(services) == 0 {
		return api.NotFoundf("network, app or service %s not found on the cluster network", topology.Shorten(arg[0])).
			WithHint("run `piccolo network ls` to list them")
	}
	return a.Print(services, func(w io.Writer) {
		for n, v := range services {
			if n > 0 {
				fmt.Fprintln(w)
			}
			a.networkService(w, v)
		}
	})
}

func (a *Commands) networkTable(n api.Network) *kit.Grid {
	g := &kit.Grid{Session: a.Session, Head: []string{"NETWORK", "SERVICE", "ADDRESS", "PORTS", "SERVING"}}
	for _, network := range n.Networks {
		name := network.Name
		if network.Internal {
			name += " (internal)"
		}
		for _, v := range n.Services {
			if isOnNetwork(v, network.Name) {
				g.Add(name, v.App+"/"+v.Service, v.Address, PortList(v.Ports), servingCount(v))
			}
		}
	}
	return g
}

func (a *Commands) linkTable(links []api.NetworkLink) *kit.Grid {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"FROM", "TO", "KIND", "ADDRESS", "RECEIVED", "SENT", "ROUND TRIP", "LOSS", "REASON"},
	}
	for _, l := range links {
		roundTrip := ""
		if l.RoundTripMS > 0 {
			roundTrip = fmt.Sprintf("%.1f ms", l.RoundTripMS)
		}
		g.Add(
			l.From,
			l.To,
			l.Kind,
			l.Address,
			display.Size(l.BytesReceived),
			display.Size(l.BytesSent),
			roundTrip,
			fmt.Sprintf("%d %%", l.LossPercent),
			l.Reason,
		)
	}
	return g
}

func (a *Commands) networkService(w io.Writer, v api.NetworkService) {
	fmt.Fprintf(w, "%s  %s\n", a.Paint(display.Bold, display.Sanitize(v.App+"/"+v.Service)), v.Address)
	for _, n := range v.Networks {
		fmt.Fprintf(w, "  on %s as %s\n", display.Sanitize(n.Network), display.Sanitize(strings.Join(n.Names, ", ")))
	}
	for _, run := range portRuns(v.Ports) {
		fmt.Fprintf(w, "  port %s on every node forwards to container port %s\n",
			PortList(run), portRange(run[0].ContainerPort, len(run)))
	}
	if v.Host != "" {
		fmt.Fprintf(w, "  http://%s and https://%s route to this service on every node\n",
			display.Sanitize(v.Host), display.Sanitize(v.Host))
	}
	if len(v.Endpoints) == 0 {
		fmt.Fprintln(w, "  no instances are running or starting")
		return
	}
	g := &kit.Grid{Session: a.Session, Head: []string{"  INSTANCE", "NODE", "ADDRESS", "SERVING", "REASON"}}
	for _, e := range v.Endpoints {
		g.Add("  "+e.Instance, e.NodeName, e.Address, display.YesNo(e.Answers), e.Reason)
	}
	g.Write(w)
}

func isOnNetwork(v api.NetworkService, network string) bool {
	return slices.ContainsFunc(v.Networks, func(n api.ServiceNames) bool { return n.Network == network })
}

func servingCount(v api.NetworkService) string {
	yes := 0
	for _, e := range v.Endpoints {
		if e.Answers {
			yes++
		}
	}
	return fmt.Sprintf("%d/%d", yes, len(v.Endpoints))
}

// portRuns groups consecutive ports into ranges.
func portRuns(ports []workload.PublishedPort) (runs [][]workload.PublishedPort) {
	var next workload.PublishedPort
	for i, p := range ports {
		if i == 0 || p != next {
			runs = append(runs, nil)
		}
		runs[len(runs)-1] = append(runs[len(runs)-1], p)
		next = p
		next.HostPort = p.HostPort + 1
		next.ContainerPort = p.ContainerPort + 1
	}
	return runs
}

func portRange(first, count int) string {
	if count == 1 {
		return strconv.Itoa(first)
	}
	return fmt.Sprintf("%d-%d", first, first+count-1)
}

// PortList formats published ports like `docker ps`.
func PortList(ports []workload.PublishedPort) string {
	var out []string
	for _, run := range portRuns(ports) {
		p := run[0]
		port := portRange(p.HostPort, len(run)) + "/" + p.Protocol
		if p.HostIP != "" {
			port = p.HostIP + ":" + port
		}
		out = append(out, port)
	}
	return strings.Join(out, ", ")
}
