package apps

import (
	"slices"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// checkEgress rejects egress rules for a service outside the cluster network, or whose network another container
// shares.
func checkEgress(app workload.App) error {
	for _, s := range app.Services {
		if lender := app.Service(s.Spec.SharesNetwork()); lender != nil && lender.Spec.Egress != nil {
			return records.Refusef("give "+s.Name+" its own network", "%w",
				topology.Invalidf("%s cannot share the network of %s, which has egress rules", s.Name, lender.Name))
		}
		local := func(n workload.NetworkUse) bool { return !n.Cluster }
		if s.Spec.Egress != nil && (!s.Spec.OnCluster() || slices.ContainsFunc(s.Spec.Networks, local)) {
			return records.Refusef("use only networks without custom subnets, addresses or drivers", "%w",
				topology.Invalidf("%s cannot have egress rules: all its networks must be part of the cluster network",
					s.Name))
		}
	}
	return nil
}
