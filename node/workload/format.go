package workload

import "slices"

// Requirement is the minimum format that a binary must support to store or run an app.
type Requirement struct {
	// Format is the lowest sufficient format; see topology.Format.
	Format int
	// Key names the Compose key or feature that requires the format.
	Key string
}

// need raises the requirement to format if used is true.
func (r *Requirement) need(format int, key string, used bool) {
	if used && format > r.Format {
		*r = Requirement{Format: format, Key: key}
	}
}

// instance needs one line for each field or value sent to nodes that an older format does not support:
//
//	r.need(1, "cpu_shares", i.Spec.CPUShares > 0)
func (r *Requirement) instance(i Instance) {
	r.need(1, "network_mode: "+i.Spec.NetworkMode, i.Spec.SharesNetwork() != "")
	r.need(1, "tmpfs options", slices.ContainsFunc(i.Spec.Mounts, func(m Mount) bool { return len(m.Options) > 0 }))
	r.need(1, "the cluster network", i.Spec.OnCluster())
	r.need(1, "tracking of data left on a removed node", i.DataOn != "")
	r.need(1, "x-piccolo: {logs: …}", i.Logs.To != "")
	r.need(2, "protected or moved data", len(i.Homes) > 0)
	r.need(2, "a template such as {{.Task.Slot}}", i.Spec.Templates)
	ofOtherApp := func(use NetworkUse) bool { return i.Networks[use.Name].OfApp }
	r.need(2, "another app's network", slices.ContainsFunc(i.Spec.Networks, ofOtherApp))
	r.need(2, "x-piccolo: {rules: …}", i.Gate != "")
	r.need(2, "x-piccolo: {egress: …}", i.Spec.Egress != nil)
	r.need(2, "a CDI device", len(i.Spec.CDI) > 0)
	r.need(3, "x-piccolo: {probes: …}", i.Spec.Live != nil || i.Spec.Ready != nil)
	r.need(3, "project files", slices.ContainsFunc(i.Spec.Secrets, SecretUse.FromProject))
	layered := func(u SecretUse) bool { return u.Layers(i.App) != "" }
	r.need(DeliveryFormat, "a large project directory", slices.ContainsFunc(i.Spec.Secrets, layered))
	delivered := func(m Mount) bool { return m.Delivery != "" }
	r.need(DeliveryFormat, "edits of project files", slices.ContainsFunc(i.Spec.Mounts, delivered))
	isVariable := func(u SecretUse) bool { return u.Env != "" }
	r.need(3, "x-piccolo: {secret_env: …}", slices.ContainsFunc(i.Spec.Secrets, isVariable))
	r.need(tlsFormat, "an https probe", i.Spec.Live.is("HTTPS") || i.Spec.Ready.is("HTTPS"))
	r.need(4, "a pre_start, post_start or pre_stop hook", i.Spec.HasHooks())
	r.need(OrderFormat, "the timeout of a hook", i.Spec.HookTime() > 0)
	adopted := func(m Mount) bool { return i.Volumes[m.Source].Adopted }
	r.need(AnonymousFormat, "a protected anonymous volume", slices.ContainsFunc(i.Spec.Mounts, adopted))
	hasExtension := func(m Mount) bool { return m.Scratch != "" || m.Shared() }
	r.need(4, "x-piccolo on a mount", slices.ContainsFunc(i.Spec.Mounts, hasExtension))
}

// service is like instance, for fields that only masters read.
func (r *Requirement) service(s Service) {
	if s.Web != nil {
		web := s.Web.Requires()
		r.need(web.Format, web.Key, true)
	}
	r.need(1, "x-piccolo: {metrics: …}", s.Metrics != nil)
	r.need(2, "x-piccolo: {rules: …}", len(s.Rules) > 0)
	r.need(3, "the user of a rule", s.HasRuleUser())
	r.need(2, "x-piccolo: {autoscale: …}", s.Autoscale != nil)
	r.need(2, "x-piccolo: {priority: …}", s.Priority != "")
	r.need(AnonymousFormat, "x-piccolo: {disposable: …}", len(s.Disposable) > 0)
	selectsSite := func(c Constraint) bool { return c.Key == SiteConstraint }
	r.need(1, "x-piccolo: {site: …}", slices.ContainsFunc(s.Placement.Constraints, selectsSite))
}

// Requires returns the format that every master must support to store the app.
func (a App) Requires() Requirement {
	var r Requirement
	r.need(2, "x-piccolo: {copies: …} and {backup: …}", len(a.Protections) > 0)
	r.need(2, "x-piccolo: {timezone: …}", a.Timezone != "")
	r.need(2, "x-piccolo: {signals: …}", len(a.Signals) > 0)
	r.need(2, "x-piccolo: {mqtt: …}", a.Broker != nil)
	for _, s := range a.Services {
		r.service(s)
		r.instance(a.Instance(s))
	}
	return r
}

// Requires returns the format that a node must support to run the instance.
func (i Instance) Requires() Requirement {
	var r Requirement
	r.instance(i)
	return r
}
