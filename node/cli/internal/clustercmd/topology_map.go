package clustercmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// siteMap is the cluster's layout: its sites, their nodes and the links to them.
type siteMap struct {
	cluster topology.ClusterTopology
	nodes   []topology.Node
	// links are measured from the queried node.
	links    []api.NetworkLink
	leader   string
	children []workload.ChildCluster
}

// document returns the map for JSON and YAML output.
func (m siteMap) document() any {
	sites := map[string][]topology.Node{}
	for _, site := range topology.Sites(m.nodes) {
		sites[site] = m.at(site)
	}
	return struct {
		topology.ClusterTopology
		Sites    map[string][]topology.Node `json:"sites"`
		Links    []api.NetworkLink          `json:"links"`
		Children []workload.ChildCluster    `json:"children"`
	}{m.cluster, sites, append([]api.NetworkLink{}, m.links...), append([]workload.ChildCluster{}, m.children...)}
}

// at returns the nodes of a site, masters first.
func (m siteMap) at(site string) []topology.Node {
	out := slices.DeleteFunc(slices.Clone(m.nodes), func(n topology.Node) bool { return n.Site() != site })
	lean.SortFunc(out, func(a, b topology.Node) int {
		return cmp.Or(cmp.Compare(a.Role, b.Role), cmp.Compare(a.Name, b.Name)) // "master" sorts before "sub"
	})
	return out
}

// link describes the link from the queried node to n, or returns "" if there is no data.
func (m siteMap) link(n topology.Node) string {
	i := slices.IndexFunc(m.links, func(l api.NetworkLink) bool { return l.To == n.Name })
	if i < 0 {
		return ""
	}
	l := m.links[i]
	if l.RoundTripMS == 0 {
		return "no response"
	}
	text := fmt.Sprintf("%.1f ms", l.RoundTripMS)
	if l.LossPercent > 0 {
		text += fmt.Sprintf(", %d %% lost", l.LossPercent)
	}
	if l.Kind == "relay" {
		text += ", relayed"
	}
	return text
}

// draw writes the map as a tree.
func (m siteMap) draw(a *Commands, w io.Writer) {
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"SITE", "ROLE", "STATUS", "LINK"},
		Tint:    map[int]func(string) display.Color{2: display.StatusColor},
	}
	for _, site := range topology.Sites(m.nodes) {
		g.Add(site)
		nodes := m.at(site)
		for i, n := range nodes {
			branch := "├─ "
			if i == len(nodes)-1 {
				branch = "└─ "
			}
			link := m.link(n)
			if len(m.links) > 0 && m.links[0].From == n.Name {
				link = "(measured here)"
			}
			g.Add(branch+n.Name, roleCell(n, m.leader), StatusCell(n), link)
		}
	}
	g.Write(w)
}

func (m siteMap) dot(w io.Writer) {
	quoted := func(s string) string {
		return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(display.Sanitize(s)) + `"`
	}
	fmt.Fprintf(w, "graph %s {\n", quoted(m.cluster.Name))
	for i, site := range topology.Sites(m.nodes) {
		fmt.Fprintf(w, "  subgraph cluster_%d {\n    label=%s\n", i, quoted(site))
		for _, n := range m.at(site) {
			shape := "ellipse"
			if n.Role == topology.RoleMaster {
				shape = "box"
			}
			fmt.Fprintf(w, "    %s [shape=%s, tooltip=%s]\n",
				quoted(n.Name), shape, quoted(roleCell(n, m.leader)+", "+StatusCell(n)))
		}
		fmt.Fprintln(w, "  }")
	}
	for _, n := range m.nodes {
		if link := m.link(n); link != "" {
			fmt.Fprintf(w, "  %s -- %s [label=%s]\n", quoted(m.links[0].From), quoted(n.Name), quoted(link))
		}
	}
	parent := m.leader
	if parent == "" && len(m.cluster.MasterNodes) > 0 {
		parent = m.cluster.MasterNodes[0]
	}
	for _, c := range m.children {
		style := "dashed"
		if c.Connected {
			style = "solid"
		}
		fmt.Fprintf(w, "  %s [shape=folder]\n  %s -- %s [style=%s]\n",
			quoted("cluster "+c.Name), quoted(parent), quoted("cluster "+c.Name), style)
	}
	fmt.Fprintln(w, "}")
}
