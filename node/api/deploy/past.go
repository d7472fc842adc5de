package deploy

import (
	"slices"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// ListPaths lists the host paths at which the nodes have data of an app, even if the app was removed.
var ListPaths = op.Op[string, []string]{
	ID: "listAppPaths", Route: "GET /api/v1/apps/{app}/paths", Summary: "list the host paths of an app's data",
	Needs: auth.AppsRead, On: auth.OfApp,
}

// Past summarizes an app's revisions, newest first, and the result of ListPaths.
func Past(revisions []workload.App, paths []string) compose.Past {
	past := compose.Past{Paths: paths, Current: map[string]string{}}
	for n, r := range revisions {
		for _, s := range r.Services {
			if !slices.ContainsFunc(past.Services, func(o workload.Service) bool { return o.Name == s.Name }) {
				spec := workload.ContainerSpec{Mounts: s.Spec.Mounts, Secrets: s.Spec.Secrets, Configs: s.Spec.Configs}
				past.Services = append(past.Services, workload.Service{Name: s.Name, Spec: spec})
			}
			for _, path := range s.Spec.WrittenPaths() {
				if n == 0 {
					past.Current[path] = r.FirstContents(path)
				}
			}
		}
	}
	return past
}
