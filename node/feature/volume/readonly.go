package volume

import (
	"context"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

// readOnlyPaths returns an entry for each read-only project path on each node that mounts it, if the query asks for
// them. They are no data, because no service can change them, but users look for their files in the same list.
func (s *server) readOnlyPaths(ctx context.Context, p auth.Principal, q VolumeQuery) (list []VolumeCopy) {
	for _, app := range s.Apps() {
		selected := q.ReadOnly && (q.App == "" || q.App == app.Name)
		if !selected || !p.Sees(app.Name) || !slices.ContainsFunc(app.Services, mountsFiles) {
			continue
		}
		readers := s.readersByPath(ctx, app)
		for _, path := range slices.Sorted(maps.Keys(readers)) {
			entry := workload.KeptVolume{Name: path, App: app.Name, Volume: path}
			byNode := map[string]workload.KeptVolume{}
			for _, i := range s.Status().Placed(app.Name) {
				if slices.Contains(readers[path], i.Service) {
					entry.Node = i.Node
					entry.NodeName = i.NodeName
					entry.UsedBy = append(byNode[i.Node].UsedBy, i.ID)
					byNode[i.Node] = entry
				}
			}
			if len(byNode) == 0 { // the cluster has the files all the same
				byNode[""] = entry
			}
			for _, node := range slices.Sorted(maps.Keys(byNode)) {
				list = append(list, VolumeCopy{KeptVolume: byNode[node], ReadOnly: true})
			}
		}
	}
	return list
}

// mountsFiles reports whether a service has secrets or configs, as which the read-only paths of a project are mounted.
func mountsFiles(s workload.Service) bool { return len(s.Spec.Secrets)+len(s.Spec.Configs) > 0 }

// readersByPath returns the services that mount each read-only path of an app's project. If the cluster has no project,
// a directory is named by its path in the container.
func (s *server) readersByPath(ctx context.Context, app workload.App) map[string][]string {
	readers := map[string][]string{}
	if project, _ := s.Revisions().Project(ctx, app); project != nil {
		for mount, path := range project.Uploads {
			service, _, _ := strings.Cut(mount, ":")
			path = strings.TrimSuffix("./"+path, "/.")
			readers[path] = append(readers[path], service)
		}
		return readers
	}
	for _, service := range app.Services {
		for _, use := range service.Spec.Secrets {
			if use.Directory {
				readers[use.Target] = append(readers[use.Target], service.Name)
			}
		}
	}
	return readers
}
