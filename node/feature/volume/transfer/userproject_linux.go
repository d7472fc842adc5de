package transfer

import (
	"os"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// checkOutsideProjects returns an error if path has files and is part of a user's project on this node. If it were set
// aside, the project would lose files that the user edits and commits. A restore, import or move does replace such a
// path, because the user has asked for other contents.
func checkOutsideProjects(path string) error {
	if _, err := os.Lstat(path); err != nil || isEmpty(path) || isManaged(path) {
		return nil
	}
	for dir := filepath.Dir(path); dir != "/"; dir = filepath.Dir(dir) {
		if compose.HasDefaultFile(dir) {
			return api.Invalidf("%s belongs to the project in %s, so Piccolo does not rename it", path, dir)
		}
	}
	return nil
}

// isManaged reports whether Piccolo or Podman has created a path.
func isManaged(path string) bool {
	isVolume := filepath.Base(path) == "_data"
	return isVolume || workload.PathWithin(path, workload.AppsDir) || strings.HasSuffix(path, recordSuffix)
}
