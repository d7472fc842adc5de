package workload

import (
	"path"
	"slices"
	"strings"
)

// AppsDir holds the writable files of projects on a node, in AppsDir/APP/NAME.
const AppsDir = "/srv/piccolo-apps"

// Limits on a directory that is stored as a secret, once it is unpacked.
const (
	MaxDirectoryBytes = 8 << 20
	MaxDirectoryFiles = 1000
)

// Limits on a read-only directory that is sent in layers.
const (
	MaxLayeredBytes = 1 << 30
	MaxLayeredFiles = 20_000
)

// Layers is the content of the secret for a read-only directory that is too large for one. Its files are in the layers
// of an image, which no container runs.
type Layers struct {
	// Bytes is the size of the files, and Digests lists the layers, which are tar.gz archives.
	Bytes   int64    `json:"bytes"`
	Digests []string `json:"digests"`
}

// OwnPath returns the host path of a name in an app's own space.
func OwnPath(app, name string) string { return AppsDir + "/" + app + "/" + name }

// IsOwnPath reports whether a host path is directly in the app's own space. Mounting it grants no host access, because
// no such mount lets a container replace another one by a symbolic link. That is not true of deeper paths.
func IsOwnPath(app, hostPath string) bool {
	name := path.Base(hostPath)
	return hostPath == OwnPath(app, name) && ValidOwnName(name)
}

// ValidOwnName reports whether name can be used in an app's own space. Names with ".piccolo-" belong to volume
// transfers.
func ValidOwnName(name string) bool {
	const longest = 200 // leaves room for their suffixes
	if name == "" || name == "." || name == ".." {
		return false
	}
	return len(name) <= longest && !strings.ContainsAny(name, "/\x00") && !strings.Contains(name, ".piccolo-")
}

// ValidDelivery reports whether id can be a Mount.Delivery.
func ValidDelivery(id string) bool {
	return len(id) <= 40 && strings.Trim(id, "abcdefghijklmnopqrstuvwxyz0123456789-") == ""
}

// Deliveries returns the Mount.Delivery of each name in an app's own space that the container mounts, whole or in part.
func (s ContainerSpec) Deliveries(app string) (all map[string]string) {
	for _, m := range s.Mounts {
		if rest, ok := strings.CutPrefix(m.Source, OwnPath(app, "")); ok && m.Type == MountBind {
			if name, _, _ := strings.Cut(rest, "/"); ValidOwnName(name) {
				if all == nil {
					all = map[string]string{}
				}
				all[name] = max(all[name], m.Delivery)
			}
		}
	}
	return all
}

// WithDeliveriesOf returns s with the other container's version of the project paths that both mount.
func (s ContainerSpec) WithDeliveriesOf(app string, other ContainerSpec) ContainerSpec {
	s.Mounts = slices.Clone(s.Mounts)
	s.Secrets = slices.Clone(s.Secrets)
	for name, id := range other.Deliveries(app) {
		for n, m := range s.Mounts {
			if m.Type == MountBind && PathWithin(m.Source, OwnPath(app, name)) {
				s.Mounts[n].Delivery = id
			}
		}
		fills := func(u SecretUse) bool { return u.Fills == name }
		ours := slices.IndexFunc(s.Secrets, fills)
		theirs := slices.IndexFunc(other.Secrets, fills)
		if ours >= 0 && theirs >= 0 {
			s.Secrets[ours] = other.Secrets[theirs]
		}
	}
	return s
}

// Deliveries is like ContainerSpec.Deliveries, for all services.
func (a App) Deliveries() map[string]string {
	var all ContainerSpec
	for _, s := range a.Services {
		all.Mounts = append(all.Mounts, s.Spec.Mounts...)
	}
	return all.Deliveries(a.Name)
}

// The name of a secret with a read-only project path contains UploadMark. PrivateMark follows if some of its files are
// not readable for all, and so must belong to the container's user. Then come a hash of the files, and LayersMark if
// the secret holds Layers.
const UploadMark, PrivateMark, LayersMark = ".piccolo-", "private-", "-layers"

// SingleFileMark follows the hash in the name of a secret whose directory only carries a file that is too large for a
// config. The container gets that file, which is called SingleFileName.
const SingleFileMark, SingleFileName = "-file", "file"

// SingleFile reports whether the secret's name has SingleFileMark.
func (u SecretUse) SingleFile() bool {
	at := strings.LastIndex(u.Name, UploadMark)
	return u.Directory && at >= 0 && strings.Contains(u.Name[at:], SingleFileMark)
}

// Layers returns the image with the files of an app's secret that holds Layers, or "" for any other secret.
func (u SecretUse) Layers(app string) string {
	at := strings.LastIndex(u.Name, UploadMark)
	if at < 0 || !u.Directory {
		return ""
	}
	hash, _, ok := strings.Cut(strings.TrimPrefix(u.Name[at+len(UploadMark):], PrivateMark), LayersMark)
	if !ok {
		return ""
	}
	return app + "-project-files:" + hash
}

// Private reports whether the secret has private files of the project.
func (u SecretUse) Private() bool { return strings.Contains(u.Name, UploadMark+PrivateMark) }

// Uploaded reports whether a secret holds files of the app's project, instead of being one that the user has declared.
func (a App) Uploaded(secret string) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return slices.ContainsFunc(s.Spec.Secrets, func(u SecretUse) bool {
			return u.Name == secret && (u.FromProject() || u.Private())
		})
	})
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
		f.at(field).add("%.70s: project files must be a secret that is either mounted or fills a path", u.Name)
	case u.Fills != "" && !ValidOwnName(u.Fills):
		f.at(field).add("%.70s: invalid name %.80q for the path that it fills", u.Name, u.Fills)
	}
}
