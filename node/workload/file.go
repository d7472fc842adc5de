package workload

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// FileKind is what a File is: a secret is never shown, a config is.
type FileKind string

const (
	KindConfig FileKind = "config"
	KindSecret FileKind = "secret"
	// KindCertificate is that of a host; no person sees it.
	KindCertificate FileKind = "certificate"
)

// Bounds of files in the cluster: each, how many of a kind, and all of a kind
// together, in bytes. Masters hold them in memory.
const (
	MaxFileBytes = 256 << 10
	MaxFileName  = maxResource // characters
	MaxFiles     = 200
	MaxFilesSize = 4 << 20
	// MaxAppFiles and MaxAppFilesSize are what a user who is limited to apps may store for each of them.
	MaxAppFiles     = MaxFiles / 4
	MaxAppFilesSize = MaxFilesSize / 4
)

// File is a secret or a config of the cluster, which containers see as a file.
type File struct {
	Name string `json:"name"`
	// Version is random, and another one with each change of the content.
	Version   string    `json:"version"`
	Bytes     int       `json:"bytes"`
	CreatedAt time.Time `json:"created_at"`
	By        string    `json:"by"`
	// App is whose Compose file brought it along, and Of the name that it has there:
	// such a file never changes, since another content is another file. Both are
	// empty for one that was made by itself.
	App string `json:"app,omitempty"`
	Of  string `json:"of,omitempty"`
	// UsedBy are the apps whose wanted revision names it; set by whoever answers.
	UsedBy []string `json:"used_by,omitempty"`
	// Content is never in an answer about a secret.
	Content []byte `json:"content,omitempty"`
}

// fileName is what Compose files call secrets and configs.
// UsedByAlerts and UsedByLogs stand among File.UsedBy for piccolo itself. No app has such a name.
const (
	UsedByAlerts = "(alerts)"
	UsedByLogs   = "(logs)"
)

var fileName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,126}[a-zA-Z0-9])?$`)

// ValidateFileName accepts the name of a secret or a config.
func ValidateFileName(name string) error {
	if !fileName.MatchString(name) {
		return fmt.Errorf("name %.80q is not valid: use 1 to 128 letters, digits, '.', '_' and '-', with a letter or digit at both ends", name)
	}
	return nil
}

// WithFiles gives an app's specs the versions of the files that they use, and
// names those that are not there, each once, as "secret NAME" or "config NAME".
func (a App) WithFiles(version func(FileKind, string) (string, bool)) (App, []string) {
	var missing []string
	fill := func(kind FileKind, uses []SecretUse) []SecretUse {
		out := make([]SecretUse, len(uses))
		for n, u := range uses {
			v, ok := version(kind, u.Name)
			if !ok && !slices.Contains(missing, string(kind)+" "+u.Name) {
				missing = append(missing, string(kind)+" "+u.Name)
			}
			u.Version = v
			out[n] = u
		}
		return out
	}
	services := make([]Service, len(a.Services))
	for n, s := range a.Services {
		if len(s.Spec.Secrets) > 0 {
			s.Spec.Secrets = fill(KindSecret, s.Spec.Secrets)
		}
		if len(s.Spec.Configs) > 0 {
			s.Spec.Configs = fill(KindConfig, s.Spec.Configs)
		}
		if s.Web != nil && s.Web.Secret != "" { // the containers need not know its version
			fill(KindSecret, []SecretUse{{Name: s.Web.Secret}})
		}
		for _, name := range []string{s.Logs.Secret, s.Logs.CA} {
			if name != "" {
				fill(KindSecret, []SecretUse{{Name: name}})
			}
		}
		services[n] = s
	}
	a.Services = services
	return a, missing
}

// NotThere says what to do about files that an app names and the cluster does not
// have, each as WithFiles names it.
func NotThere(app string, missing []string) string {
	return fmt.Sprintf("deploy %s: these are not in the cluster: %s: make them with `piccolo secret create` and `piccolo config create`", app, strings.Join(missing, ", "))
}

// Files are the secrets or the configs that the container has.
func (s ContainerSpec) Files(kind FileKind) []SecretUse {
	if kind == KindSecret {
		return s.Secrets
	}
	return s.Configs
}

// Renamed returns the app with another name for a file that it uses.
func (a App) Renamed(kind FileKind, from, to string) App {
	a = a.Clone()
	for _, s := range a.Services {
		uses := s.Spec.Files(kind)
		for i := range uses {
			if uses[i].Name == from {
				uses[i].Name = to
			}
		}
	}
	return a
}

// Uses are the services of the app that name the file.
func (a App) Uses(kind FileKind, name string) []string {
	var out []string
	for _, s := range a.Services {
		if s.reads(kind, name) || kind == KindSecret && s.Web != nil && s.Web.Secret == name {
			out = append(out, s.Name)
		}
	}
	return out
}

// Readers are the services whose containers have a file. Without them are those of which only the boards
// show it, as a host's certificate.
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
