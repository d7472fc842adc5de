package workload

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// LostRestrictions describes the restrictions of network access that a has and next does not: those of websites, of
// outbound traffic and of internal networks. It omits what next no longer serves or runs.
func (a App) LostRestrictions(next App) (lost []string) {
	for _, s := range next.Services {
		old := a.Service(s.Name)
		if old != nil && old.Spec.Egress != nil && s.Spec.Egress == nil {
			lost = append(lost, "service "+s.Name+" is no longer limited by egress")
		} else if old != nil && old.Spec.Egress != nil && widensEgress(old.Spec.Egress, s.Spec.Egress) {
			lost = append(lost, "the egress of service "+s.Name+" allows more destinations")
		}
		if old != nil && a.confined(*old) && !next.confined(s) {
			lost = append(lost, "service "+s.Name+" is no longer limited to internal networks")
		}
		if s.Web == nil {
			continue
		}
		address := s.Web.Host + s.Web.Path
		back := next.Revision > 0 && next.Revision < a.Revision
		lost = append(lost, a.website(address).lost(s.Web, address, back)...)
		if old != nil {
			lost = append(lost, old.Web.lost(s.Web, address, back)...)
		}
		for _, o := range a.Services { // its requests may now go to a shorter path
			if o.Web != nil && next.website(o.Web.Host+o.Web.Path) == s.Web {
				lost = append(lost, o.Web.lost(s.Web, o.Web.Host+o.Web.Path, back)...)
			}
		}
	}
	slices.Sort(lost)
	return slices.Compact(lost)
}

// WithRestrictionsOf returns a with the settings of other's websites that a lacks or widens, and with their logins.
// It reports whether there are any. It does not modify a.
func (a App) WithRestrictionsOf(other App) (_ App, changed bool) {
	for i, s := range a.Services {
		if s.Web == nil {
			continue
		}
		w := *s.Web
		if same := other.Service(s.Name); same != nil {
			w = a.restrictedLike(w, same.Web)
		}
		w = a.restrictedLike(w, other.website(w.Host+w.Path))
		if w != *s.Web {
			a.Services = slices.Clone(a.Services)
			a.Services[i].Web = &w
			changed = true
		}
	}
	return a, changed
}

// restrictedLike returns a's website w with the restrictions of other, which may be nil.
func (a App) restrictedLike(w Web, other *Web) Web {
	if other == nil || !other.Restricted() {
		return w
	}
	w.Access.Port = w.Target()
	w.Port = 0
	w.Access = a.withLoginOf(w.Access, other)
	list := other.Access.AllowFrom
	if list == "" {
		return w
	}
	wider := w.Access.AllowFrom == "" || widens(list, w.Access.AllowFrom)
	if wider {
		w.Access.AllowFrom = list
	}
	// Without its trusted proxies, a list would admit every client of a proxy that it contains.
	if wider || widens(other.TrustedProxies, w.TrustedProxies) {
		w.TrustedProxies = other.TrustedProxies
	}
	return w
}

// withLoginOf returns the access of one of a's websites with the password or login service of a newer website.
func (a App) withLoginOf(access WebAccess, newer *Web) WebAccess {
	login, forwards := newer.Login(a.Name)
	loginIsGone := forwards && login.App == a.Name && a.Service(login.Service) == nil
	switch {
	case loginIsGone && access.NeedsLogin():
		// The newer login would close the website for everyone. That is better than no login, but not than an old one.
	case forwards:
		// The service may still trust the headers that it got before, so clients must remain unable to send them.
		f := newer.Access.ForwardAuth
		f.Headers = strings.Join(append(f.HeaderNames(), access.ForwardAuth.headersBeyond(f)...), ",")
		access.ForwardAuth = f
		access.BasicAuth = ""
	case !access.Forwards(): // for the same reason, a password never replaces a login service
		access.BasicAuth = cmp.Or(newer.Access.BasicAuth, access.BasicAuth)
	}
	return access
}

// LostProtections describes the copies and backups that a has and next does not, and how to get them back. It omits
// the data that next no longer mounts.
func (a App) LostProtections(next App) (lost []string) {
	before := map[string]Protection{}
	for _, d := range a.Data() {
		before[d.Key] = d.Protection
	}
	for _, d := range next.WithAdopted(a).Data() {
		was := before[d.Key]
		now := d.Protection
		leavesDisk := was.Copies != nil && now.Copies == nil
		var ended []string
		if was.Mirrored() && !now.Mirrored() {
			ended = append(ended, "copies")
		} else if leavesDisk {
			ended = append(ended, "a history")
		}
		if was.Backup.To != "" && now.Backup.To == "" {
			ended = append(ended, "new backups")
		}
		if len(ended) == 0 {
			continue
		}
		note := fmt.Sprintf("volume %s/%s no longer gets %s: to undo that, deploy it with the x-piccolo settings "+
			"of revision %d", a.Name, d.Name, strings.Join(ended, " or "), a.Revision)
		if leavesDisk {
			note += fmt.Sprintf("; its protected disk is kept under a new name (see `piccolo volume ls %s`) "+
				"until you run `piccolo volume rm` on that name", a.Name)
		}
		lost = append(lost, note)
	}
	return lost
}

// confined reports whether all networks of a service are internal.
func (a App) confined(s Service) bool {
	routed := func(use NetworkUse) bool { return !a.Networks[use.Name].Internal }
	return len(s.Spec.Networks) > 0 && !slices.ContainsFunc(s.Spec.Networks, routed)
}

// website returns the website that serves a host name with an optional path, or nil.
func (a App) website(address string) (found *Web) {
	for _, s := range a.Services {
		w := s.Web
		if w == nil || !strings.HasPrefix(address+"/", w.Host+w.Path+"/") {
			continue
		}
		if found == nil || len(w.Path) > len(found.Path) {
			found = w
		}
	}
	return found
}

// lost describes the restrictions of w, which may be nil, that next does not have. back means that next is older.
func (w *Web) lost(next *Web, address string, back bool) (lost []string) {
	if w == nil {
		return nil
	}
	add := func(what string) { lost = append(lost, fmt.Sprintf("website %s %s", address, what)) }
	was := w.Access
	now := next.Access
	switch {
	case was.BasicAuth != "" && !now.NeedsLogin():
		add("no longer requires a password")
	case was.Forwards() && !now.NeedsLogin():
		add("no longer requires a login")
	case back && was.NeedsLogin() && now.BasicAuth != "" && now.BasicAuth != was.BasicAuth:
		add("accepts its earlier passwords again")
	case back && was.NeedsLogin() && now.ForwardAuth.Address != was.ForwardAuth.Address:
		add("uses its earlier login service again")
	}
	if headers := was.ForwardAuth.headersBeyond(now.ForwardAuth); len(headers) > 0 && now.NeedsLogin() {
		add("no longer gets " + strings.Join(headers, ", ") + " from a login service")
	}
	switch {
	case was.AllowFrom == "":
	case now.AllowFrom == "":
		add("is no longer limited by allow_from")
	case widens(was.AllowFrom, now.AllowFrom):
		add("allows more addresses")
	case widens(w.TrustedProxies, next.TrustedProxies):
		add("lets more proxies state a client's address")
	}
	return lost
}

// widens reports whether a list of networks has an entry that the list before it does not cover.
func widens(before, now string) bool {
	old, _ := parseNetworks("", before) // both have been validated
	all, _ := parseNetworks("", now)
	return slices.ContainsFunc(all, func(p netip.Prefix) bool {
		return !slices.ContainsFunc(old, func(o netip.Prefix) bool { return covers(o, p) })
	})
}

func covers(outer, inner netip.Prefix) bool {
	return outer == inner || outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr())
}

// widensEgress is like widens, for the entries of ContainerSpec.Egress.
func widensEgress(before, now []string) bool {
	return slices.ContainsFunc(now, func(entry string) bool {
		d, _ := ParseEgress(entry) // both have been validated
		return !slices.ContainsFunc(before, func(entry string) bool {
			o, _ := ParseEgress(entry)
			return covers(o.To, d.To) && (o.Port == 0 || o.Port == d.Port)
		})
	})
}
