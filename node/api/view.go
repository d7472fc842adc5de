package api

import (
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// View is the read-only view of the cluster that features have on a master. It checks no permissions.
type View struct{ s *Service }

// ViewOf returns the view of a service.
func ViewOf(s *Service) View { return View{s} }

// Nodes returns all nodes.
func (v View) Nodes() []topology.Node { return v.s.Knowledge.Nodes() }

// Node returns a node by ID, name or former name, or an error for the user.
func (v View) Node(ref string) (topology.Node, error) { return v.s.find(ref) }

// App returns the desired revision of an app, or an error for the user.
func (v View) App(name string) (workload.App, error) {
	_, app, err := v.s.AppRecords.App(name)
	return app, noApp(name, err)
}

// Alerts returns the active alerts.
func (v View) Alerts() []workload.Alert { return v.s.Knowledge.Alerts() }
