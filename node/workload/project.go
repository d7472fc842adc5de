package workload

import (
	"path"
	"strings"
)

// AppsDir holds the writable files of projects on a node, in AppsDir/APP/NAME.
const AppsDir = "/srv/piccolo-apps"

// Limits on a directory that is stored as a secret, once it is unpacked.
const (
	MaxDirectoryBytes = 8 << 20
	MaxDirectoryFiles = 1000
)

// OwnPath returns the host path of a name in an app's own space.
func OwnPath(app, name string) string { return AppsDir + "/" + app + "/" + name }

// IsOwnPath reports whether a host path is directly in the app's own space. Mounting it grants no host access, because no
// such mount lets a container replace another one by a symbolic link. That is not true of deeper paths.
func IsOwnPath(app, hostPath string) bool {
	name := path.Base(hostPath)
	return hostPath == OwnPath(app, name) && ValidOwnName(name)
}

// ValidOwnName reports whether name can be used in an app's own space. Names with ".piccolo-" belong to volume transfers.
func ValidOwnName(name string) bool {
	const longest = 200 // leaves room for their suffixes
	return name != "" && name != "." && name != ".." && len(name) <= longest && !strings.ContainsAny(name, "/\x00") && !strings.Contains(name, ".piccolo-")
}

// FromProject reports whether the secret is an archive of project files.
func (u SecretUse) FromProject() bool { return u.Directory || u.Fills != "" }

// Mounted reports whether the container has the file at Target.
func (u SecretUse) Mounted() bool { return u.Env == "" && u.Fills == "" }

// FirstContents returns the name of the secret that fills a host path, or "".
func (a App) FirstContents(hostPath string) string {
	for _, s := range a.Services {
		for _, u := range s.Spec.Secrets {
			if u.Fills != "" && OwnPath(a.Name, u.Fills) == hostPath {
				return u.Name
			}
		}
	}
	return ""
}

func (u SecretUse) validateArchive(f findings, field string) {
	switch {
	case !u.FromProject():
	case field != "secrets", u.Env != "", u.Fills != "" && (u.Directory || u.Target != ""):
		f.add("%s: %.70s: project files must be a secret that is either mounted or fills a path", field, u.Name)
	case u.Fills != "" && !ValidOwnName(u.Fills):
		f.add("%s: %.70s: invalid name %.80q for the path that it fills", field, u.Name, u.Fills)
	}
}
