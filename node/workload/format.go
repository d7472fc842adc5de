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

// instance needs one line for each field or value sent to nodes that a node of topology.OldestFormat lacks:
//
//	r.need(6, "cpu_shares", i.Spec.CPUShares > 0)
func (r *Requirement) instance(i Instance) {
	adopted := func(m Mount) bool { return i.Volumes[m.Source].Adopted }
	r.need(AnonymousFormat, "a protected anonymous volume", slices.ContainsFunc(i.Spec.Mounts, adopted))
	r.need(6, "a read-only project file above 256 KiB", slices.ContainsFunc(i.Spec.Secrets, SecretUse.SingleFile))
	r.need(6, "umask", i.Spec.Umask != "")
	unnamed := func(use NetworkUse) bool { return use.NoServiceName }
	r.need(6, "use_service_name_alias", slices.ContainsFunc(i.Spec.Networks, unnamed))
	for _, h := range i.Spec.PreStart {
		r.need(6, "umask, ulimits or shm_size in a hook", h.Umask != "" || len(h.Ulimits) > 0 || h.ShmSize != 0)
		r.need(6, "a hook that clears a key of its service", len(h.Cleared) > 0)
	}
}

// service is like instance, for fields that only masters read.
func (r *Requirement) service(s Service) {
	r.need(AnonymousFormat, "x-piccolo: {disposable: …}", len(s.Disposable) > 0)
	r.need(ForwardAuthFormat, "forward_auth", s.Web != nil && s.Web.Access.Forwards())
}

// Requires returns the format that every master must support to store the app.
func (a App) Requires() Requirement {
	var r Requirement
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
