package loss

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// Nodes returns the forecast for the nodes with the given IDs, or for all nodes if there are none.
func (c Cluster) Nodes(ids ...string) Forecast {
	f := Forecast{Nodes: []Loss{}, Sites: []Loss{}}
	c.Situation = c.CachingHashes()
	data := c.locateData()
	for _, b := range c.Boards {
		if !b.Lost && (len(ids) == 0 || slices.Contains(ids, b.Node.ID)) {
			f.Nodes = append(f.Nodes, c.lose(b.Node.Name, []string{b.Node.ID}, data))
		}
	}
	lean.SortFunc(f.Nodes, func(x, y Loss) int { return strings.Compare(x.Name, y.Name) })
	f.alone = len(c.Boards) == 1
	f.summarize()
	return f
}

// Sites returns the effect of losing each site that has a reachable node, sorted by name.
func (c Cluster) Sites() []Loss {
	nodes := map[string][]string{}
	for _, b := range c.Boards {
		if !b.Lost {
			nodes[b.Node.Site()] = append(nodes[b.Node.Site()], b.Node.ID)
		}
	}
	sites := []Loss{}
	c.Situation = c.CachingHashes()
	data := c.locateData()
	for _, site := range slices.Sorted(maps.Keys(nodes)) {
		sites = append(sites, c.lose(site, nodes[site], data))
	}
	return sites
}

// scenario is the loss of some nodes.
type scenario struct {
	*Cluster
	// lost holds the IDs of those nodes, and remaining those of the other reachable ones.
	lost, remaining []string
	quorum          bool
	// quorumRemedy is set if there is no quorum.
	quorumRemedy Remedy
	// data holds the data of all apps, by app.
	data map[string][]located
}

func (c *Cluster) lose(name string, lost []string, data map[string][]located) Loss {
	s := &scenario{Cluster: c, lost: lost, data: data}
	var nodes []topology.Node
	for _, b := range c.Boards {
		n := b.Node
		if s.loses(n.ID) {
			n.Reasons = topology.Reasons{topology.ReasonUnreachable}
		} else if !b.Lost {
			s.remaining = append(s.remaining, n.ID)
		}
		nodes = append(nodes, n)
	}
	s.quorum = topology.HasQuorum(nodes)
	if !s.quorum {
		s.quorumRemedy = s.keepQuorum()
	}

	// The scheduler is also asked if there is no quorum, because more masters do not help a service that cannot move.
	after := c.Situation
	after.Homes = s.homesAfterFailover()
	outcomes := after.Lose(lost, c.lacksImage)
	fates := map[string]ServiceFate{}
	for _, o := range outcomes {
		if fate, affected := s.serviceFate(o); affected {
			fates[fate.Ref()] = fate
		}
	}
	s.followDependencies(outcomes, fates)

	l := Loss{
		Name:      name,
		Quorum:    s.quorum,
		Remedy:    s.quorumRemedy,
		Services:  []ServiceFate{},
		Data:      s.dataFates(fates),
		Endpoints: s.addressFates(),
	}
	for _, o := range outcomes {
		if fate, affected := fates[o.App.Name+"/"+o.Service.Name]; affected {
			l.Services = append(l.Services, fate)
			l.Endpoints = append(l.Endpoints, s.endpointFates(o.Service, fate)...)
		}
	}
	l.summarize()
	return l
}

func (s *scenario) loses(node string) bool { return slices.Contains(s.lost, node) }

// successor returns the ID of the node that writes a disk after the loss of its writer, or "".
func (s *scenario) successor(d *Disk) string {
	current := within(d.Successors, s.remaining)
	if len(current) == 0 {
		return ""
	}
	if !s.quorum || s.board(current[0]).Node.Status != topology.StatusMaintenance {
		return current[0]
	}
	// A copy in Maintenance takes over too, and then hands the disk on as in a drain.
	var services []string
	for _, data := range s.data[d.App] {
		if _, onDisk := d.Volumes[data.Key]; onDisk {
			services = append(services, data.Services...)
		}
	}
	candidates := within(s.Candidates(d.App, services), s.remaining)
	return slices.Concat(within(candidates, current), candidates, current)[0]
}

// homesAfterFailover returns the Homes once the disks of the lost writers have failed over.
func (s *scenario) homesAfterFailover() map[string]workload.Home {
	homes := map[string]workload.Home{}
	maps.Copy(homes, s.Homes)
	for _, d := range s.Disks {
		if !s.loses(d.Writer) {
			continue
		}
		writer := cmp.Or(s.successor(&d), d.Writer)
		for key := range d.Volumes {
			home := homes[key]
			home.Node = writer
			homes[key] = home
		}
	}
	return homes
}

// serviceFate returns what happens to a service, regardless of its dependencies.
func (s *scenario) serviceFate(o placement.Outcome) (_ ServiceFate, affected bool) {
	fate := ServiceFate{App: o.App.Name, Service: o.Service.Name, Fate: Down}
	losesInstance := slices.ContainsFunc(o.Before, s.loses)
	keepsInstance := slices.ContainsFunc(o.Before, func(node string) bool { return !s.loses(node) })
	if !s.quorum && keepsInstance {
		if reason := s.needsMasters(o); reason != "" {
			fate.Weakness = s.noQuorum(reason)
			return fate, true
		}
	}
	displaced := o.Displaced && s.quorum
	if !losesInstance && !displaced {
		return fate, false
	}
	answering := o.Ready
	if displaced {
		answering = within(o.Ready, o.After)
	}
	if len(answering) > 0 {
		fate.Fate = Answers
		fate.Nodes = s.names(answering)
		return fate, true
	}
	fate.Weakness = combine(s.obstacles(o))
	if fate.Cause == "" {
		fate.Fate = Moves
		fate.Nodes = s.names(o.After)
		fate.After = topology.Duration(o.Delay)
	}
	return fate, true
}

// needsMasters returns why a service stops on the remaining nodes if the masters have no quorum, or "".
func (s *scenario) needsMasters(o placement.Outcome) string {
	if o.Service.Exclusive {
		return "it is exclusive, and its lease expires while the masters have no quorum"
	}
	for _, d := range s.dataOf(o) {
		if d.disk != nil && slices.ContainsFunc(d.disk.Successors, s.loses) {
			return "its writes wait for the lost copy of " + d.Name + " while the masters have no quorum"
		}
	}
	return ""
}

// followDependencies marks the services that depend, directly or not, on one that stays down.
func (s *scenario) followDependencies(outcomes []placement.Outcome, fates map[string]ServiceFate) {
	for changed := true; changed; {
		changed = false
		for _, o := range outcomes {
			for _, ref := range dependencies(o.App.Name, o.Service) {
				needed, neededAffected := fates[ref]
				if !neededAffected || needed.Survives() {
					continue
				}
				fate, affected := fates[o.App.Name+"/"+o.Service.Name]
				if !affected {
					fate = ServiceFate{
						App:     o.App.Name,
						Service: o.Service.Name,
						Fate:    Answers,
						Nodes:   s.names(o.Before),
					}
				}
				if fate.Survives() {
					fate.Fate = Impaired
					fate.Weakness = dependsOn(needed.Service, "it depends on "+needed.Service)
					if needed.App != fate.App { // its name is not shown, because the user may not see that app
						fate.Weakness.Reason = "its login service, in another app, stays down"
						fate.Weakness.Remedy = Remedy{Text: "apply the remedy for the service in its forward_auth"}
					}
					fates[fate.Ref()] = fate
					changed = true
				}
			}
		}
	}
}

// dependencies returns the services, as APP/SERVICE, that a service of an app needs while it runs.
func dependencies(app string, s *workload.Service) (names []string) {
	for _, d := range s.DependsOn {
		if !d.Optional && d.Condition != workload.ConditionCompleted {
			names = append(names, app+"/"+d.Service)
		}
	}
	if login, has := s.Web.Login(app); has {
		names = append(names, login.Ref())
	}
	return names
}
