package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// FileKind is the kind of a File. The content of a config can be displayed; that of a secret cannot.
type FileKind string

const (
	KindConfig FileKind = "config"
	KindSecret FileKind = "secret"
	// KindCertificate is a host's TLS certificate. It is not visible to users.
	KindCertificate FileKind = "certificate"
)

// Limits on files in the cluster: the bytes per file, and the number and total bytes per kind. Masters keep files in
// memory.
const (
	MaxFileBytes = 256 << 10
	MaxFileName  = maxResource // characters
	MaxFiles     = 200
	MaxFilesSize = 4 << 20
	// MaxAppFiles and MaxAppFilesSize are the per-app limits for users who are restricted to specific apps.
	MaxAppFiles     = MaxFiles / 4
	MaxAppFilesSize = MaxFilesSize / 4
)

// File is a secret or config stored in the cluster and mounted into containers.
type File struct {
	Name string `json:"name"`
	// Version is random and changes whenever the content does.
	Version   string    `json:"version"`
	Bytes     int       `json:"bytes"`
	CreatedAt time.Time `json:"created_at"`
	By        string    `json:"by"`
	// App is the app whose Compose file supplied the content, and Of is the file's name there. Such a file is
	// immutable: new content creates a new file. Both are empty for a file that was created directly.
	App string `json:"app,omitempty"`
	Of  string `json:"of,omitempty"`
	// UsedBy lists the apps whose desired revision uses the file. It is set only in API responses.
	UsedBy []string `json:"used_by,omitempty"`
	// Project means that a secret holds files of App's project, and is not one that the user has declared. It is set
	// only in API responses.
	Project bool `json:"project,omitempty"`
	// Reserved means that Piccolo itself uses the secret or has used it, so only administrators may use, change or
	// remove it. The leader sets it.
	Reserved bool `json:"reserved,omitempty"`
	// Content is never returned for a secret.
	Content []byte `json:"content,omitempty"`
}

// These names appear in File.UsedBy when Piccolo itself uses the file. They are not valid app names.
const (
	UsedByAlerts = "(alerts)"
	UsedByLogs   = "(logs)"
	UsedByACME   = "(acme_dns)"
)

var fileName = lean.Regexp(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,126}[a-zA-Z0-9])?$`)

// ValidateFileName validates the name of a secret or config.
func ValidateFileName(name string) error {
	if !fileName.MatchString(name) {
		return fmt.Errorf("invalid name %.80q: must be 1 to 128 letters, digits, '.', '_' or '-', "+
			"and start and end with a letter or digit", name)
	}
	return nil
}

// FileRef returns "secret NAME" or "config NAME".
func FileRef(kind FileKind, name string) string { return string(kind) + " " + name }

// WithFiles returns the app with the versions of its secrets and configs filled in. It also returns each missing file
// once, as "secret NAME" or "config NAME".
func (a App) WithFiles(version func(FileKind, string) (string, bool)) (App, []string) {
	var missing []string
	fill := func(kind FileKind, uses []SecretUse) []SecretUse {
		out := slices.Clone(uses)
		for n, u := range uses {
			ref := FileRef(kind, u.Name)
			v, ok := version(kind, u.Name)
			if !ok && !slices.Contains(missing, ref) {
				missing = append(missing, ref)
			}
			out[n].Version = cmp.Or(a.FileVersions[ref], v)
		}
		return out
	}
	services := make([]Service, len(a.Services))
	for n, s := range a.Services {
		s.Spec.Secrets = fill(KindSecret, s.Spec.Secrets)
		s.Spec.Configs = fill(KindConfig, s.Spec.Configs)
		// The versions of these secrets are not part of the container spec.
		for _, name := range append(s.Web.secrets(), s.Logs.Secret, s.Logs.CA) {
			if name != "" {
				fill(KindSecret, []SecretUse{{Name: name}})
			}
		}
		services[n] = s
	}
	if a.Broker != nil && a.Broker.Secret != "" {
		fill(KindSecret, []SecretUse{{Name: a.Broker.Secret}})
	}
	a.Services = services
	return a, missing
}

// NotThere returns the error message for the missing files reported by WithFiles.
func NotThere(app string, missing []string) string {
	return fmt.Sprintf("deploy %s: %s not found: run `piccolo secret create` or `piccolo config create` first",
		app, strings.Join(missing, ", "))
}

// Files returns the container's secrets or configs, depending on kind.
func (s ContainerSpec) Files(kind FileKind) []SecretUse {
	if kind == KindSecret {
		return s.Secrets
	}
	return s.Configs
}

// Renamed returns a copy of the app with its references to a file renamed.
func (a App) Renamed(kind FileKind, from, to string) App {
	a = a.Clone()
	for _, s := range a.Services {
		if kind == KindSecret && s.Web != nil && s.Web.Access.BasicAuth == from {
			s.Web.Access.BasicAuth = to
		}
		uses := s.Spec.Files(kind)
		for i := range uses {
			if uses[i].Name == from {
				uses[i].Name = to
			}
		}
	}
	if a.LogsInWith(kind, from) {
		a.Broker.Secret = to
	}
	return a
}

// LogsInWith reports whether the file holds the login for the app's MQTT broker.
func (a App) LogsInWith(kind FileKind, name string) bool {
	return kind == KindSecret && a.Broker != nil && a.Broker.Secret == name && name != ""
}

// Uses returns the names of the services that refer to the file, and "x-piccolo.mqtt" if it is the broker's login.
func (a App) Uses(kind FileKind, name string) []string {
	var out []string
	for _, s := range a.Services {
		if s.reads(kind, name) || kind == KindSecret && slices.Contains(s.Web.secrets(), name) {
			out = append(out, s.Name)
		}
	}
	if a.LogsInWith(kind, name) {
		out = append(out, "x-piccolo.mqtt")
	}
	return out
}

// Readers returns the names of the services whose containers mount the file. Unlike Uses, it omits services that use
// the file only for their website, which the nodes serve.
func (a App) Readers(kind FileKind, name string) []string {
	var out []string
	for _, s := range a.Services {
		if s.reads(kind, name) {
			out = append(out, s.Name)
		}
	}
	return out
}

func (s Service) reads(kind FileKind, name string) bool {
	return slices.ContainsFunc(s.Spec.Files(kind), func(u SecretUse) bool { return u.Name == name })
}
