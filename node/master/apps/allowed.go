package apps

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/topology"
)

// allowed rejects an app that the nodes do not support or that conflicts with other apps on the cluster network. It
// runs before anything is changed.
func (m *Manager) allowed(app workload.App) error {
	return firstError(
		app,
		m.plannable,
		m.siteKnown,
		m.portsFree,
		m.checkHostRouting,
		m.checkLogins,
		m.hostsFree,
		m.checkNetworkCapacity,
		checkEgress,
		m.checkSecretEnv,
	)
}

// checkSecretEnv rejects a variable that cannot hold its secret. A rollback restores versions that were checked before.
func (m *Manager) checkSecretEnv(app workload.App) error {
	for _, r := range m.secrets.All() {
		err := app.CheckSecretEnv(r.Key, r.Value.Content)
		if err != nil && app.FileVersions[workload.FileRef(workload.KindSecret, r.Key)] == "" {
			return err
		}
	}
	return nil
}

// firstError runs the checks in order until one fails.
func firstError(app workload.App, checks ...func(workload.App) error) error {
	for _, check := range checks {
		if err := check(app); err != nil {
			return err
		}
	}
	return nil
}

// siteKnown rejects an app that requires a site without nodes.
func (m *Manager) siteKnown(app workload.App) error {
	sites := topology.Sites(m.opts.Nodes.Values())
	for _, s := range app.Services {
		site := s.Placement.Site()
		isSite := func(known string) bool { return strings.EqualFold(known, site) }
		if site != "" && !slices.ContainsFunc(sites, isSite) {
			cause := topology.Invalidf("%s requires site %s, which has no nodes: the sites are %s",
				s.Name, site,
				strings.Join(sites, ", "))
			return records.Refusef("run `piccolo node set BOARD --site "+site+"` to add a node to the site",
				"%w", cause)
		}
	}
	return nil
}

// portsFree rejects cluster-wide ports that are already in use.
func (m *Manager) portsFree(app workload.App) error {
	const another = "publish a different port"
	for i, s := range app.Services {
		for _, p := range s.Spec.Ports {
			if own := m.ownPort(p); own != "" && s.Spec.Everywhere(p) {
				return records.Refusef(another, "%w: %s uses %s, which %s publishes",
					topology.ErrPortTaken, own, p, s.Name)
			}
		}
		for _, o := range app.Services[i+1:] {
			if p, both := s.Spec.Collides(o.Spec); both {
				return records.Refusef(another+" in one of them",
					"%w: %s and %s both publish %s, but the nodes can forward it to only one service",
					topology.ErrPortTaken, s.Name, o.Name, p)
			}
		}
	}
	for _, other := range m.runningBeside(app.Name) {
		for _, o := range other.Services {
			for _, s := range app.Services {
				if p, both := s.Spec.Collides(o.Spec); both {
					hint := fmt.Sprintf("%s, or run `piccolo app stop %s`", another, other.Name)
					if s.Name == o.Name && !m.apps.Has(app.Name) {
						hint += "; if this is that app in a renamed folder, " +
							"deploy with `-p " + other.Name + "` to keep its data"
					}
					return records.Refusef(hint, "%w: %s is used by service %s of app %s",
						topology.ErrPortTaken, p, o.Name, other.Name)
				}
			}
		}
	}
	return nil
}

// runningBeside returns the current revisions of all other apps that are not stopped.
func (m *Manager) runningBeside(app string) []workload.App {
	var out []workload.App
	for _, r := range m.apps.All() {
		if r.Key != app && !r.Value.Stopped {
			out = append(out, m.current(r.Value)...)
		}
	}
	return out
}

// current returns the revisions of an app that are running or may run again.
func (m *Manager) current(record workload.AppRecord) []workload.App {
	var out []workload.App
	rollout, _ := m.rollouts.Get(record.Name)
	numbers := []int{rollout.Value.Good}
	if !rollout.Value.WentBack(record) {
		numbers = append(numbers, record.Revision)
	}
	for _, n := range slices.Compact(numbers) {
		if a, ok := m.revisions.Get(revisionKey(record.Name, n)); ok {
			out = append(out, a.Value.WithReplicas(record.Replicas))
		}
	}
	return out
}

// ownPort returns the owner to name in an error if piccolo listens on p, and "" otherwise.
func (m *Manager) ownPort(p workload.PublishedPort) string {
	if slices.ContainsFunc(m.opts.OwnPorts, p.Meets) {
		return "piccolo"
	}
	for _, n := range m.opts.Nodes.Values() {
		if slices.ContainsFunc(workload.NodePorts(n), p.Meets) {
			return "piccolo on " + n.Name
		}
	}
	return ""
}

// checkNetworkCapacity rejects an app that exceeds the address space of the cluster network.
func (m *Manager) checkNetworkCapacity(app workload.App) error {
	if !app.OnCluster() {
		return nil
	}
	if _, err := m.networkRange(); err != nil {
		return records.Refusef("set an unused range, such as network: 10.9.0.0/16, "+
			"in /etc/piccolo/config.yaml on each master and restart piccolo", "%w", err)
	}
	all := []workload.App{app}
	for _, r := range m.apps.All() {
		if r.Key != app.Name {
			all = append(all, m.current(r.Value)...)
		}
	}
	remove := "remove an unused app with `piccolo app rm`, or let this app's services share networks"
	spread := "put its services on several networks, or add a node"
	const mostNetworks, mostContainers = topology.MaxOverflowNetwork, topology.MaxOverflowContainers
	networks, services := addressing.Keys(all)
	if n := len(networks); n > mostNetworks {
		return records.Refusef(remove, "%w: too many app networks (%d): the limit is %d",
			topology.ErrClusterFull, n, mostNetworks)
	}
	const mostServices = topology.MaxService - topology.FirstService + 1
	if n := len(services); n > mostServices {
		return records.Refusef("remove an unused app with `piccolo app rm`",
			"%w: too many services on the cluster network (%d): the limit is %d",
			topology.ErrClusterFull, n, mostServices)
	}
	boards := len(slices.DeleteFunc(m.opts.Nodes.Values(), func(n topology.Node) bool {
		return n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
	}))
	for _, name := range networks {
		if addressing.Containers(all[:1], name, boards) == 0 {
			continue
		}
		if n := addressing.Containers(all, name, boards); n > boards*mostContainers {
			return records.Refusef(spread, "%w: network %s would have %d containers: the limit is %d per node",
				topology.ErrClusterFull, name, n, mostContainers)
		}
	}
	return nil
}

// hostsFree rejects a hostname that another app uses, and published ports on which nodes serve hostnames.
func (m *Manager) hostsFree(app workload.App) error {
	if err := webPortFree(app, app); err != nil {
		return err
	}
	for _, other := range m.runningBeside(app.Name) {
		for _, host := range app.Hosts() {
			if slices.Contains(other.Hosts(), host) {
				hint := fmt.Sprintf("use a different hostname, or run `piccolo app stop %s`", other.Name)
				return records.Refusef(hint, "%w: %s belongs to app %s", topology.ErrHostTaken, host, other.Name)
			}
		}
		if err := cmp.Or(webPortFree(app, other), webPortFree(other, app)); err != nil {
			return err
		}
	}
	return nil
}

// checkHostRouting rejects an app if a service with a hostname is not reachable from all nodes.
func (m *Manager) checkHostRouting(app workload.App) error {
	for _, n := range m.opts.Nodes.Values() { // masters also authenticate with their node names
		if slices.Contains(app.Hosts(), n.Name) {
			return records.Refusef("use a longer name, such as shop.example.org",
				"%w: %s is the name of a node",
				topology.ErrHostTaken, n.Name)
		}
	}
	for _, s := range app.Services {
		if s.Web == nil {
			continue
		}
		for _, name := range []string{s.Web.Secret, s.Web.Access.BasicAuth} {
			if secret, there := m.secrets.Get(name); there {
				if err := m.websitesAccept(app, name, secret.Value.Content); err != nil {
					return err
				}
			}
		}
		if onClusterNetwork(app, s.Name) {
			continue
		}
		hint := "also attach the service to a network without a subnet or driver, or publish a port instead"
		cause := topology.Invalidf("cannot route host %s: the networks of %s are local to one node", s.Web.Host, s.Name)
		return records.Refusef(hint, "%w", cause)
	}
	return nil
}

// websitesAccept rejects secret content that is not valid as the certificate or the users of the app's websites that
// use the secret.
func (m *Manager) websitesAccept(app workload.App, secret string, content []byte) error {
	for _, s := range app.Services {
		if s.Web != nil && s.Web.Access.BasicAuth == secret {
			if _, err := workload.ParseWebLogins(content); err != nil {
				hint := "write one USER:PASSWORD on each line, or use the output of `htpasswd -nB USER`"
				cause := topology.Invalidf("secret %s is not valid for basic_auth of %s: %w", secret, s.Web.Host, err)
				return records.Refusef(hint, "%w", cause)
			}
		}
		if s.Web == nil || s.Web.Secret != secret {
			continue
		}
		if err := workload.CheckCertificate(content, s.Web.Host, m.opts.Now()); err != nil {
			hint := "run `cat fullchain.pem privkey.pem | piccolo secret create " + secret + " -` " +
				"to store a certificate from an ACME client"
			cause := topology.Invalidf("secret %s is not a valid certificate for %s: %w", secret, s.Web.Host, err)
			return records.Refusef(hint, "%w", cause)
		}
	}
	return nil
}

// webPortFree returns an error if the first app publishes a port on which nodes serve the hostnames of the second.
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
			hint := fmt.Sprintf("publish a different port for %s, or give it a hostname too", s.Name)
			if publishes.Name == has.Name {
				hint = "remove the port: the hostname is sufficient"
			}
			return records.Refusef(hint, "%w: %s of app %s publishes %s, on which every node serves host %s of app %s",
				topology.ErrPortTaken, s.Name, publishes.Name, p, hosts[0], has.Name)
		}
	}
	return nil
}
