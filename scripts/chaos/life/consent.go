package life

import (
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/workload"
)

// ignoreNewer returns the flag with which a script gives up a newer version of its data, after a space. It is empty for a
// release that does not ask, so that the checks can be run against that release too.
func (u *user) ignoreNewer() string {
	const flag = "--ignore-newer"
	help, _ := u.site.Type(u.ctx, Command{
		Args: []string{"volume", "restore", "--help"},
		Dir:  u.dir,
		Home: filepath.Join(u.dir, "homes", admin),
	})
	if !strings.Contains(help, flag) {
		return ""
	}
	return " " + flag
}

// isAboutUnsavedWrites reports whether an alert says that only a version that is no longer in use has some writes.
func isAboutUnsavedWrites(al workload.Alert) bool { return al.Kind == "VolumeUnsaved" }
