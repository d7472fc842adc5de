package wiring

import (
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/master"
)

// Master sets the options that the control plane provides. The caller sets those that depend on the board.
func Master(o *api.Options, m *master.Master) {
	o.Administration, o.Tokens, o.Plans, o.UsageHistory = m, m, m, m
	o.Enrolment, o.Sessions, o.Masters, o.Freshness, o.Streams, o.StreamHub = m, m, m, m, m, m
	apps := m.Apps()
	o.AppRecords, o.AppStatus, o.FileStore, o.Addresses, o.HostVolumes, o.ImageIndex = requests{apps}, apps, apps, apps.Addresses, apps, apps
	o.Audit = m.Audit()
}
