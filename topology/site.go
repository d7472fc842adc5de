package topology

import (
	"cmp"
	"slices"
	"strings"
)

// SiteLabel is the label that names a node's physical location, such as a farm or a data center. Links between sites
// are assumed to be slow, metered and unreliable.
const SiteLabel = "site"

// DefaultSite is the site of nodes without SiteLabel.
const DefaultSite = "default"

// Site returns the node's site.
func (n Node) Site() string { return cmp.Or(n.Labels[SiteLabel], DefaultSite) }

// Sites returns the distinct sites of nodes, sorted.
func Sites(nodes []Node) []string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.Site())
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// MastersApart returns a warning if the masters are spread over several sites, and "" otherwise.
func MastersApart(nodes []Node) string {
	sites := Sites(slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Role != RoleMaster }))
	if len(sites) < 2 {
		return ""
	}
	return "the masters are at different sites (" + strings.Join(sites, ", ") + "): " +
		"every change must cross the link between them, " +
		"and if that link fails, a site without a majority of the masters cannot make changes"
}
