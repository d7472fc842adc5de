package apps

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// An app for a site without nodes is refused, and one for
// a site that is there, or for a label that a board may get later, is not.
func TestAppForASiteWithoutNodesIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.add(topology.Node{ID: "n-1", Name: "shed", Status: topology.StatusReady, Format: topology.Format, Labels: map[string]string{topology.SiteLabel: "Farm"}})
	c.add(topology.Node{ID: "n-2", Name: "rack", Status: topology.StatusReady, Format: topology.Format})
	for constraint, refused := range map[workload.Constraint]bool{
		{Key: workload.SiteConstraint, Value: "barn"}:            true,
		{Key: workload.SiteConstraint, Value: "farm"}:            false,
		{Key: workload.SiteConstraint, Value: "default"}:         false,
		{Key: workload.SiteConstraint, Value: "barn", Not: true}: false,
		{Key: "node.labels.site", Value: "barn"}:                 false,
	} {
		err := c.siteKnown(workload.App{Services: []workload.Service{{Name: "web", Placement: workload.Placement{Constraints: []workload.Constraint{constraint}}}}})
		if (err != nil) != refused || refused && !strings.Contains(err.Error(), "the sites are Farm, default") {
			t.Errorf("%s: error = %v, want a refusal that lists the sites: %t", constraint, err, refused)
		}
	}
}
