package transfer

import (
	"context"
	"os"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// Replacing the files of a place renames them. In a user's project, that would take away files that the user edits and
// commits, so a node refuses it. The masters ask first, so that the refusal comes before a service stops.

// isHostPath reports whether a place is a path that the user has chosen, and that an app mounts.
func (p Place) isHostPath() bool {
	return slices.Contains(p.Binds, p.Path) && !workload.PathWithin(p.Path, workload.AppsDir)
}

// userProject returns the directory with a Compose file that the files of a job's host path belong to. It returns "" if
// there is none, or if the path has no files. path is that of the place, without symlinks.
func (j job) userProject(path string) string {
	if !j.OnHostPath {
		return ""
	}
	if _, err := os.Lstat(path); err != nil || isEmpty(path) {
		return ""
	}
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if compose.HasDefaultFile(dir) {
			return dir
		}
	}
	return ""
}

// CheckOutsideProjects returns an error if the node would refuse to replace a place, because it is in a user's project.
// node is the node's name for the error.
func (n Node) CheckOutsideProjects(ctx context.Context, p Place, node string) error {
	if !p.isHostPath() {
		return nil
	}
	r, err := n.run(ctx, job{Do: doExists, Place: p}, nil, nil)
	if err != nil || r.Usage.Project == "" {
		return err
	}
	return errInProject(p.Path+" on node "+node, r.Usage.Project)
}

func errInProject(path, project string) error {
	return api.Invalidf("%s belongs to the project in %s, so Piccolo does not rename it", path, project).
		WithHint("mount it by its relative path and run `piccolo deploy --convert-paths` once, " +
			"or move it away yourself while no service uses it; then try again")
}
