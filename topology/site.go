package topology

import (
	"cmp"
	"slices"
	"strings"
)

// SiteLabel is the label that names a node's site: the place where it stands, such as a
// farm, or a data centre. Links between sites are slow, cost money, and break.
const SiteLabel = "site"

// DefaultSite is that of all nodes without the label.
const DefaultSite = "default"

// Site is where the node stands.
func (n Node) Site() string { return cmp.Or(n.Labels[SiteLabel], DefaultSite) }

// Sites lists those of the nodes.
func Sites(nodes []Node) []string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.Site())
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// MastersApart is what it costs that the masters stand at several sites; empty where they
// do not.
func MastersApart(nodes []Node) string {
	sites := Sites(slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Role != RoleMaster }))
	if len(sites) < 2 {
		return ""
	}
	return "the masters stand at several sites (" + strings.Join(sites, ", ") + "): each change waits for the link between them, and while it is cut a site without most of the masters can change nothing"
}
