package apps

import (
	"slices"

	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
	"piccolo.io/piccolo/topology"
)

// This file checks the login services that websites name in forward_auth.

// checkLogins rejects an app with a website that some node could only keep closed.
func (m *Manager) checkLogins(app workload.App) error {
	for _, s := range app.Services {
		login, has := s.Web.Login(app.Name)
		if !has {
			continue
		}
		servesNoWebsites := func(n topology.Node) bool { return !n.Ports.HasWeb() }
		serving := slices.DeleteFunc(m.opts.Nodes.Values(), servesNoWebsites)
		if err := topology.Understood(serving, workload.ForwardAuthFormat, "forward_auth"); err != nil {
			return err
		}
		owner := app
		if login.App != app.Name {
			owner, _ = m.currentRevision(login.App) // zero if there is no such app
		}
		if owner.Service(login.Service) == nil {
			hint := "deploy that service first, or correct forward_auth: its host is SERVICE or SERVICE.APP"
			cause := topology.Invalidf("the login service %s of %s does not exist", login.Ref(), s.Web.Host)
			return records.Refusef(hint, "%w", cause)
		}
		if !onClusterNetwork(owner, login.Service) {
			hint := "also attach that service to a network without a subnet or driver"
			cause := topology.Invalidf("the networks of the login service %s are local to one node", login.Ref())
			return records.Refusef(hint, "%w", cause)
		}
	}
	return nil
}

func onClusterNetwork(app workload.App, service string) bool {
	_, reached := addressing.Keys([]workload.App{app})
	return slices.Contains(reached, addressing.ServiceKey(app.Name, service))
}

// ClosedWebsite is a website whose login service is not meant to run.
type ClosedWebsite struct {
	App, Service string
	// Address is the host name and the path.
	Address string
}

// ClosedWebsites returns the running websites whose login service has been removed or stopped. A login service that
// fails is not among them, because it has an alert of its own.
func (m *Manager) ClosedWebsites() (closed []ClosedWebsite) {
	standing := m.Standing()
	runs := func(app workload.App, name string) bool {
		record, _ := m.apps.Get(app.Name)
		s := app.WithReplicas(record.Value.Replicas).Service(name)
		hasInstances := s != nil && (s.Mode == workload.ModeGlobal || s.Replicas > 0)
		return hasInstances && !record.Value.Stops(name) && onClusterNetwork(app, name)
	}
	for _, app := range standing {
		for _, s := range app.Services {
			login, has := s.Web.Login(app.Name)
			if !has || !runs(app, s.Name) {
				continue
			}
			runsLogin := func(a workload.App) bool { return a.Name == login.App && runs(a, login.Service) }
			if !slices.ContainsFunc(standing, runsLogin) {
				closed = append(closed, ClosedWebsite{App: app.Name, Service: s.Name, Address: s.Web.Host + s.Web.Path})
			}
		}
	}
	return closed
}
