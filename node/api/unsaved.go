package api

import (
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// unsaved returns Status.Unsaved.
func (s *Service) unsaved(statuses []workload.AppStatus, instances []workload.InstanceStatus) []string {
	var apps []workload.App
	for _, a := range statuses {
		if _, app, err := s.AppRecords.App(a.Name); err == nil {
			apps = append(apps, app)
		}
	}
	return unsavedData(apps, instances)
}

func unsavedData(apps []workload.App, instances []workload.InstanceStatus) (names []string) {
	add := func(name string) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	// A path inside a writable one is either in that one's backup, or is reported with it.
	var written []string
	for _, app := range apps {
		for _, d := range app.Data() {
			written = append(written, d.Path, app.Volumes[d.Source()].Bound())
			if d.Protection.Mirrored() && d.Protection.Backup.To == "" {
				add(app.Name + "/" + d.Name)
			}
		}
	}
	ofApp := map[string][]workload.InstanceStatus{}
	for _, i := range instances {
		ofApp[i.App] = append(ofApp[i.App], i)
	}
	for _, app := range apps {
		for _, svc := range app.Services {
			for _, m := range svc.Spec.Mounts {
				path := m.HostPath(nil)
				containsPath := func(dir string) bool { return workload.PathWithin(path, dir) }
				if path != "" && !slices.ContainsFunc(written, containsPath) {
					add(path + " (read-only in " + app.Name + ")")
				}
			}
			for _, i := range ofApp[app.Name] {
				for _, target := range svc.AnonymousData(i) {
					if i.Service == svc.Name && !app.ProtectsPath(svc.Name, target) {
						add(target + " (anonymous volume of " + app.Name + "/" + svc.Name + ")")
					}
				}
			}
		}
	}
	return names
}
