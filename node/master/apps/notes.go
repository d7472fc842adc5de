package apps

import (
	"cmp"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// withAdopted returns the app with the adopted volumes that its services have now.
func (m *Manager) withAdopted(app workload.App) workload.App {
	before, _ := m.currentRevision(app.Name) // zero for a new app
	return app.WithAdopted(before)
}

// dataNotes returns warnings about the data that the services of app would not have, or not keep, after its deploy.
func (m *Manager) dataNotes(app workload.App) (notes []string) {
	before, _ := m.currentRevision(app.Name) // zero for a new app
	placed := m.Placed(app.Name)
	hasPaths := false
	for _, s := range app.Services {
		for _, now := range s.Spec.Only(0).Mounts {
			hasPaths = hasPaths || now.HostPath(app.Volumes) != ""
			anonymous := func(i workload.InstanceStatus) bool {
				return i.Service == s.Name && slices.Contains(i.Anonymous, now.Target)
			}
			protected := app.ProtectsPath(s.Name, now.Target)
			if now.Type == workload.MountVolume && now.Source+now.Scratch == "" && !protected {
				if app.StaysWithAnonymous(s.Name, now.Target) {
					notes = append(notes, workload.AnonymousNote(s.Name, now.Target))
				}
			} else if now.HoldsData() && !protected && slices.ContainsFunc(placed, anonymous) {
				notes = append(notes, fmt.Sprintf("service %s starts without the files of its anonymous volume at %s: "+
					"they are kept, and `piccolo volume ls %s` lists them for `volume export` and `volume import`",
					s.Name, now.Target, app.Name))
			}
			fromProject := workload.IsOwnPath(app.Name, now.Source) // it gets the project's files, or converted ones
			if was := replacedData(before, app, s.Name, now); was != "" && !fromProject {
				note := fmt.Sprintf("service %s mounts %s instead of %s at %s, "+
					"and starts empty unless that already has files: "+
					"the old data is kept, and `piccolo app rollback %s` returns to it",
					s.Name, sourceOf(app, now), was, now.Target, app.Name)
				notes = append(notes, note)
			}
		}
	}
	for _, i := range placed {
		next := app.Service(i.Service)
		if next != nil && (next.Replicas > 0 || next.Mode == workload.ModeGlobal) {
			continue
		}
		for _, target := range before.Service(i.Service).AnonymousData(i) {
			notes = append(notes, fmt.Sprintf("service %s ends, and no other gets its anonymous volume at %s: "+
				"it is kept as an old copy, which `piccolo volume ls %s` lists", i.Service, target, app.Name))
		}
	}
	if !hasPaths {
		return notes
	}
	if s, _, err := m.changeApp(app, nil); err == nil { // the deploy itself reports the error
		for _, x := range s.Apart(app.Name) {
			notes = append(notes, fmt.Sprintf("service %s does not get the files that %s has in %s: that node %s",
				x.Service, x.Node.Name, x.Path, x.Why))
		}
	}
	return notes
}

// replacedData describes the other data that a service had at the target of a mount, or returns "". A new service is
// compared with the removed ones, because it may have been renamed too.
func replacedData(before, app workload.App, service string, now workload.Mount) (was string) {
	for _, s := range before.Services {
		if s.Name != service && (before.Service(service) != nil || app.Service(s.Name) != nil) {
			continue
		}
		for _, old := range s.Spec.Only(0).Mounts {
			if old.Target != now.Target || !old.HoldsData() || now.Type == workload.MountTmpfs {
				continue
			}
			if old.DataKey(app.Name, before.Volumes) == now.DataKey(app.Name, app.Volumes) {
				return ""
			}
			was = sourceOf(before, old)
		}
	}
	return was
}

func sourceOf(app workload.App, m workload.Mount) string {
	if m.Type == workload.MountVolume && m.Source != "" {
		return "volume " + cmp.Or(app.Volumes[m.Source].Name, m.Source)
	}
	return cmp.Or(m.Source, "an anonymous volume")
}
