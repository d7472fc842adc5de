package workload

import "slices"

// Requirement is what a program must understand, to hold an app or to run it.
type Requirement struct {
	// Format is the lowest one that does; see topology.Format.
	Format int
	// Key of the app's file that asks for it.
	Key string
}

// need raises the requirement where used is true.
func (r *Requirement) need(format int, key string, used bool) {
	if used && format > r.Format {
		*r = Requirement{Format: format, Key: key}
	}
}

// instance has a line for each field, or new value of a field, of what a node is given
// that a program of an older format does not know:
//
//	r.need(1, "cpu_shares", i.Spec.CPUShares > 0)
func (r *Requirement) instance(i Instance) {
	r.need(1, "network_mode: "+i.Spec.NetworkMode, i.Spec.SharesNetwork() != "")
	r.need(1, "the options of a tmpfs", slices.ContainsFunc(i.Spec.Mounts, func(m Mount) bool { return len(m.Options) > 0 }))
	r.need(1, "the cluster's network", i.Spec.OnCluster())
	r.need(1, "the data that it had on a removed board", i.DataOn != "")
	r.need(1, "x-piccolo: {logs: …}", i.Logs.To != "")
	r.need(2, "a template such as {{.Task.Slot}}", i.Spec.Templates)
	r.need(2, "the network of another app", slices.ContainsFunc(i.Spec.Networks, func(use NetworkUse) bool { return i.Networks[use.Name].OfApp }))
}

// service is the same for what masters alone read.
func (r *Requirement) service(s Service) {
	if s.Web != nil {
		web := s.Web.Requires()
		r.need(web.Format, web.Key, true)
	}
	r.need(1, "x-piccolo: {metrics: …}", s.Metrics != nil)
	r.need(1, "x-piccolo: {site: …}", slices.ContainsFunc(s.Placement.Constraints, func(c Constraint) bool { return c.Key == SiteConstraint }))
}

// Requires is what every master must understand to hold the app.
func (a App) Requires() Requirement {
	var r Requirement
	for _, s := range a.Services {
		r.service(s)
		r.instance(a.Instance(s))
	}
	return r
}

// Requires is what a node must understand to run the instance.
func (i Instance) Requires() Requirement {
	var r Requirement
	r.instance(i)
	return r
}
