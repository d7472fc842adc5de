package wiring

import (
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/master"
)

// Master sets the options that the control plane provides. The caller sets those that depend on the board.
func Master(o *api.Options, m *master.Master) {
	o.Administration = m
	o.Tokens = m
	o.Plans = m
	o.UsageHistory = m
	o.Enrolment = m
	o.Sessions = m
	o.Masters = m
	o.Freshness = m
	o.Streams = m
	o.StreamHub = m
	apps := m.Apps()
	o.AppRecords = requests{apps}
	o.AppStatus = apps
	o.FileStore = apps
	o.Addresses = apps.Addresses
	o.HostVolumes = apps
	o.ImageIndex = apps
	o.Audit = m.Audit()
}
