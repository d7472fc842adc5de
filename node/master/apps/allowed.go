package apps

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/topology"
)

// refused is why an app cannot be as it is wanted beside the others, and what to try.
type refused struct {
	error
	hint string
}

func (r refused) Unwrap() error { return r.error }
func (r refused) Hint() string  { return r.hint }

func refusef(hint, format string, args ...any) error {
	return refused{fmt.Errorf(format, args...), hint}
}

// allowed refuses an app that the nodes do not understand, or that does not fit beside the others
// on the cluster's network. Nothing has been changed yet.
func (m *Manager) allowed(app workload.App) error {
	err := m.plannable(app)
	if err == nil {
		err = m.siteKnown(app)
	}
	if err == nil {
		err = m.portsFree(app)
	}
	if err == nil {
		err = m.hostsFree(app)
	}
	if err == nil && app.OnCluster() {
		err = m.roomOnNetwork(app)
	}
	return err
}

// staysWithVolumes refuses placement rules that forbid the board on which a service has its data.
func (m *Manager) staysWithVolumes(app workload.App) error {
	before, err := m.standing(app.Name)
	changed := func(s workload.Service) bool {
		old := before.Service(s.Name)
		return old != nil && (old.Spec.Platform != s.Spec.Platform || !sameJSON(old.Placement, s.Placement))
	}
	if err != nil || !slices.ContainsFunc(app.Services, changed) { // err: a new app, or an unreadable revision that this one replaces
		return nil
	}
	s, _, err := m.changeApp(app, nil)
	if err != nil {
		return err
	}
	x := s.Stranded(app.Name, before)
	if x == nil {
		return nil
	}
	return refusef("allow "+x.Node.Name+` again, or move the data first: see "Moving a volume" in /usr/local/share/piccolo/docs/apps.md`, "%w",
		topology.Invalidf("%s cannot move: its volume %s is on %s, which %s", x.Service, x.Volume, x.Node.Name, x.Why))
}

// siteKnown refuses an app for a site at which no board stands.
func (m *Manager) siteKnown(app workload.App) error {
	sites := topology.Sites(m.opts.Nodes.Values())
	for _, s := range app.Services {
		site := s.Placement.Site()
		if site != "" && !slices.ContainsFunc(sites, func(known string) bool { return strings.EqualFold(known, site) }) {
			return refusef("`piccolo node set BOARD --site "+site+"` says that one does", "%w", topology.Invalidf("%s is for site %s, and no board stands there: the sites are %s", s.Name, site, strings.Join(sites, ", ")))
		}
	}
	return nil
}

// portsFree refuses ports that every node would serve and somebody else has.
func (m *Manager) portsFree(app workload.App) error {
	const another = "publish another port"
	for i, s := range app.Services {
		for _, p := range s.Spec.Ports {
			if own := m.ownPort(p); own != "" && s.Spec.Everywhere(p) {
				return refusef(another, "%w: %s uses %s, which %s publishes", topology.ErrPortTaken, own, p, s.Name)
			}
		}
		for _, o := range app.Services[i+1:] {
			if p, both := s.Spec.Collides(o.Spec); both {
				return refusef(another+" in one of them", "%w: %s and %s publish %s, and every board serves it for one of them", topology.ErrPortTaken, s.Name, o.Name, p)
			}
		}
	}
	for _, other := range m.runningBeside(app.Name) {
		for _, o := range other.Services {
			for _, s := range app.Services {
				if p, both := s.Spec.Collides(o.Spec); both {
					return refusef(fmt.Sprintf("%s, or `piccolo app stop %s`", another, other.Name), "%w: %s belongs to %s of app %s", topology.ErrPortTaken, p, o.Name, other.Name)
				}
			}
		}
	}
	return nil
}

// runningBeside are the revisions of other apps of which something runs, or may again.
func (m *Manager) runningBeside(app string) []workload.App {
	var out []workload.App
	for _, r := range m.apps.All() {
		if r.Key != app && !r.Value.Stopped {
			out = append(out, m.current(r.Value)...)
		}
	}
	return out
}

// current are the revisions of an app of which something runs, or may again.
func (m *Manager) current(record workload.AppRecord) []workload.App {
	var out []workload.App
	rollout, _ := m.rollouts.Get(record.Name)
	numbers := []int{rollout.Value.Good}
	if !rollout.Value.WentBack(record) {
		numbers = append(numbers, record.Revision)
	}
	for _, n := range slices.Compact(numbers) {
		if a, ok := m.revisions.Get(revisionKey(record.Name, n)); ok {
			out = append(out, a.Value)
		}
	}
	return out
}

// ownPort says whose port it is where piccolo itself listens there.
func (m *Manager) ownPort(p workload.PublishedPort) string {
	if slices.ContainsFunc(m.opts.OwnPorts, p.Meets) {
		return "piccolo itself"
	}
	for _, n := range m.opts.Nodes.Values() {
		if slices.ContainsFunc(workload.NodePorts(n), p.Meets) {
			return "piccolo itself, on " + n.Name + ","
		}
	}
	return ""
}

// roomOnNetwork refuses an app that has more than the cluster's network has numbers for.
func (m *Manager) roomOnNetwork(app workload.App) error {
	if _, err := m.networkRange(); err != nil {
		return refusef("write a free one, such as network: 10.9.0.0/16, into /etc/piccolo/config.yaml of each master, and restart piccolo there", "%w", err)
	}
	all := []workload.App{app}
	for _, r := range m.apps.All() {
		if r.Key != app.Name {
			all = append(all, m.current(r.Value)...)
		}
	}
	remove, spread := "`piccolo app rm` one that is not needed, or have the services of this one share their networks", "put its services on several networks, or add a board"
	var old *topology.OutdatedError
	if errors.As(m.overflowUnderstood(), &old) {
		remove, spread = old.Hint(), old.Hint()
	}
	mostNetworks, mostContainers := topology.NetworkLimits(old == nil)
	networks, services := addressing.Keys(all)
	if n := len(networks); n > mostNetworks {
		return refusef(remove, "%w: its network would have %d networks of apps, and has room for %d", topology.ErrClusterFull, n, mostNetworks)
	}
	if n, most := len(services), topology.MaxService-topology.FirstService+1; n > most {
		return refusef("`piccolo app rm` one that is not needed", "%w: its network would have %d services, and has room for %d", topology.ErrClusterFull, n, most)
	}
	boards := len(slices.DeleteFunc(m.opts.Nodes.Values(), func(n topology.Node) bool {
		return n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
	}))
	for _, name := range networks {
		if n := addressing.Containers(all, name, boards); n > boards*mostContainers && addressing.Containers([]workload.App{app}, name, boards) > 0 {
			return refusef(spread, "%w: network %s would have %d containers, and a board has room for %d of one network", topology.ErrClusterFull, name, n, mostContainers)
		}
	}
	return nil
}

// hostsFree refuses a host's name that another app has, or that cannot lead to its service, and
// whoever publishes a port on which the boards answer for hosts.
func (m *Manager) hostsFree(app workload.App) error {
	if err := m.leadsToHosts(app); err != nil {
		return err
	}
	if err := webPortFree(app, app); err != nil {
		return err
	}
	for _, other := range m.runningBeside(app.Name) {
		for _, host := range app.Hosts() {
			if slices.Contains(other.Hosts(), host) {
				return refusef(fmt.Sprintf("use another name, or `piccolo app stop %s`", other.Name), "%w: %s belongs to app %s", topology.ErrHostTaken, host, other.Name)
			}
		}
		if err := cmp.Or(webPortFree(app, other), webPortFree(other, app)); err != nil {
			return err
		}
	}
	return nil
}

// leadsToHosts refuses an app of whose services one has a host's name, and is not reached on all
// boards.
func (m *Manager) leadsToHosts(app workload.App) error {
	for _, n := range m.opts.Nodes.Values() { // masters prove who they are by their names, too
		if slices.Contains(app.Hosts(), n.Name) {
			return refusef("use a longer name, such as shop.example.org", "%w: %s is the name of a node", topology.ErrHostTaken, n.Name)
		}
	}
	_, reached := addressing.Keys([]workload.App{app})
	for _, s := range app.Services {
		if s.Web == nil {
			continue
		}
		if secret, there := m.secrets.Get(s.Web.Secret); there {
			if err := m.certificatesFit(app, s.Web.Secret, secret.Value.Content); err != nil {
				return err
			}
		}
		needs := s.Web.Requires() // every node answers for the host
		outdated := topology.Understood(m.opts.Nodes.Values(), needs.Format, needs.Key)
		switch reachable := slices.Contains(reached, addressing.ServiceKey(app.Name, s.Name)); {
		case outdated != nil && (needs.Format > 1 || !reachable):
			return outdated
		case reachable:
			continue
		}
		return refusef("put it on a network without subnet and driver too, or publish a port instead", "%w", topology.Invalidf("host %s leads nowhere: the networks of %s join containers of one board only", s.Web.Host, s.Name))
	}
	return nil
}

// certificatesFit refuses the content of a secret that browsers would not accept for the hosts of an app that
// shows it as its certificate.
func (m *Manager) certificatesFit(app workload.App, secret string, content []byte) error {
	for _, s := range app.Services {
		if s.Web == nil || s.Web.Secret != secret {
			continue
		}
		if err := workload.CheckCertificate(content, s.Web.Host, m.opts.Now()); err != nil {
			return refusef("`cat fullchain.pem privkey.pem | piccolo secret create "+secret+" -` stores what an ACME client made", "%w", topology.Invalidf("secret %s cannot be shown for %s: %w", secret, s.Web.Host, err))
		}
	}
	return nil
}

// webPortFree refuses that one app publishes a port on which the boards answer for the other's
// hosts.
func webPortFree(publishes, has workload.App) error {
	hosts := has.Hosts()
	if len(hosts) == 0 {
		return nil
	}
	for _, s := range publishes.Services {
		for _, p := range s.Spec.Ports {
			if !slices.ContainsFunc(workload.WebPorts(), p.Meets) {
				continue
			}
			hint := fmt.Sprintf("have %s publish another port, or give it a host's name as well", s.Name)
			if publishes.Name == has.Name {
				hint = "remove the port: the host's name is enough"
			}
			return refusef(hint, "%w: %s of app %s publishes %s, on which every board answers for %s of app %s", topology.ErrPortTaken, s.Name, publishes.Name, p, hosts[0], has.Name)
		}
	}
	return nil
}
