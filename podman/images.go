package podman

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/BurntSushi/toml"
	"go.podman.io/image/v5/docker/reference"
	"go.podman.io/image/v5/pkg/sysregistriesv2"
	"go.podman.io/image/v5/types"

	"piccolo.io/piccolo/topology/lean"
)

// Image is an image stored on this machine.
type Image struct {
	ID     string   `json:"id"`               // 64 hex digits
	Digest string   `json:"digest,omitempty"` // manifest digest, "sha256:…"
	Names  []string `json:"names,omitempty"`  // sorted, such as "docker.io/library/redis:7"; empty if dangling
	// Digests lists the image's references by digest.
	Digests      []string          `json:"digests,omitempty"`
	Size         int64             `json:"size"` // in bytes, including shared layers
	Architecture string            `json:"architecture,omitempty"`
	OS           string            `json:"os,omitempty"`
	Variant      string            `json:"variant,omitempty"` // such as "v7"; not reported by Podman up to 5.8
	CreatedAt    time.Time         `json:"created_at,omitzero"`
	Labels       map[string]string `json:"labels,omitempty"`

	// The following fields are set by Engine.Image and Engine.Pull, but not by Engine.Images.
	HealthCheck *HealthCheck `json:"health_check,omitempty"`
	Volumes     []string     `json:"volumes,omitempty"` // paths that get an anonymous volume
	User        string       `json:"user,omitempty"`    // empty for root
}

// Image returns the image with the given name or ID. Errors match ErrImageNotFound, ErrRejected, ErrBadAnswer or
// ErrDown.
func (e *Engine) Image(ctx context.Context, ref string) (Image, error) {
	return fetch(ctx, e, inspectImage(ref), decodeImage)
}

func inspectImage(ref string) request {
	return request{
		op:      "inspect image " + ref,
		path:    "/images/%s/json",
		values:  []string{ref},
		missing: ErrImageNotFound,
	}
}

// Images returns all images except intermediate ones, sorted by name.
func (e *Engine) Images(ctx context.Context) ([]Image, error) {
	return fetch(ctx, e, request{op: "list images", path: "/images/json"}, decodeImages)
}

// RemoveImage untags ref, and removes the image if ref is its last name or an ID. It succeeds if the image does not
// exist. Errors match ErrInUse, ErrRejected or ErrDown.
func (e *Engine) RemoveImage(ctx context.Context, ref string) error {
	err := e.ask(ctx, request{
		op: "remove image " + ref, method: http.MethodDelete, path: "/images/%s", values: []string{ref},
		limit: e.limits.Act, missing: ErrImageNotFound,
	})
	return unless(err, ErrNotFound)
}

// Tag adds a name to an image, removing the name from any other image. Errors match ErrImageNotFound, ErrBadSpec,
// ErrRejected or ErrDown.
func (e *Engine) Tag(ctx context.Context, ref, name string) error {
	repo, tag := name, "latest"
	if at := strings.LastIndexByte(name, ':'); at > strings.LastIndexByte(name, '/') {
		repo, tag = name[:at], name[at+1:]
	}
	if repo == "" || tag == "" || strings.Contains(name, "@") {
		return fmt.Errorf("tag image %s: %w", ref, bad("name", "%q must have the form localhost/app:1", name))
	}
	return e.ask(ctx, request{
		op: "tag image " + ref, method: http.MethodPost, path: "/images/%s/tag", values: []string{ref},
		query: url.Values{"repo": {repo}, "tag": {tag}}, missing: ErrImageNotFound,
	})
}

type inspectedImage struct {
	ID           string            `json:"Id"`
	Digest       string            `json:"Digest"`
	RepoTags     []string          `json:"RepoTags"`
	RepoDigests  []string          `json:"RepoDigests"`
	Created      time.Time         `json:"Created"`
	Architecture string            `json:"Architecture"`
	OS           string            `json:"Os"`
	Variant      string            `json:"Variant"`
	Size         int64             `json:"Size"`
	Labels       map[string]string `json:"Labels"`
	Config       struct {
		Volumes    map[string]struct{} `json:"Volumes"`
		Env        []string            `json:"Env"`
		User       string              `json:"User"`
		StopSignal string              `json:"StopSignal"`
	} `json:"Config"`
	HealthCheck *struct {
		Test        []string      `json:"Test"`
		Interval    time.Duration `json:"Interval"`
		Timeout     time.Duration `json:"Timeout"`
		StartPeriod time.Duration `json:"StartPeriod"`
		Retries     int           `json:"Retries"`
	} `json:"Healthcheck"`
}

// decodeImage parses the response of GET /libpod/images/{name}/json.
func decodeImage(body []byte) (Image, error) {
	in, err := decodeJSON[inspectedImage](body)
	if err != nil {
		return Image{}, err
	}
	if in.ID == "" {
		return Image{}, fmt.Errorf("%w: image has no ID", ErrBadAnswer)
	}
	return Image{
		ID:           bareID(in.ID),
		Digest:       in.Digest,
		Names:        sorted(in.RepoTags),
		Digests:      sorted(in.RepoDigests),
		Size:         in.Size,
		Architecture: in.Architecture,
		OS:           in.OS,
		Variant:      in.Variant,
		CreatedAt:    toTime(in.Created),
		Labels:       in.Labels,
		Volumes:      slices.Sorted(maps.Keys(in.Config.Volumes)),
		HealthCheck:  in.healthCheck(),
		User:         in.Config.User,
	}, nil
}

// healthCheck returns nil if the image has none.
func (in inspectedImage) healthCheck() *HealthCheck {
	h := in.HealthCheck
	if h == nil || len(h.Test) == 0 {
		return nil
	}
	return &HealthCheck{
		Test:        h.Test,
		Interval:    h.Interval,
		Timeout:     h.Timeout,
		StartPeriod: h.StartPeriod,
		Retries:     h.Retries,
	}
}

// decodeImages parses the response of GET /libpod/images/json.
func decodeImages(body []byte) ([]Image, error) {
	var rows []struct {
		ID          string            `json:"Id"`
		RepoTags    []string          `json:"RepoTags"`
		RepoDigests []string          `json:"RepoDigests"`
		Created     int64             `json:"Created"`
		Size        int64             `json:"Size"`
		Labels      map[string]string `json:"Labels"`
		Digest      string            `json:"Digest"`
		Arch        string            `json:"Arch"` // since 5.0
		OS          string            `json:"Os"`   // since 5.0
	}
	if err := json.Unmarshal(body, &rows); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	seen := map[string]bool{} // return each image once, even if it has several names
	all := make([]Image, 0, len(rows))
	for _, r := range rows {
		id := bareID(r.ID)
		if id == "" || seen[id] {
			continue
		}
		seen[id] = true
		all = append(all, Image{
			ID:           id,
			Digest:       r.Digest,
			Names:        sorted(r.RepoTags),
			Digests:      sorted(r.RepoDigests),
			Size:         r.Size,
			Architecture: r.Arch,
			OS:           r.OS,
			CreatedAt:    time.Unix(r.Created, 0).UTC(),
			Labels:       r.Labels,
		})
	}
	lean.SortFunc(all, func(a, b Image) int {
		return slices.Compare(append(slices.Clone(a.Names), a.ID), append(slices.Clone(b.Names), b.ID))
	})
	return all, nil
}

// sorted sorts names in place. Podman's own order changes with every new tag.
func sorted(names []string) []string {
	slices.Sort(names)
	return names
}

func bareID(id string) string { return strings.TrimPrefix(id, "sha256:") }

// Platform identifies an image platform, written as os/architecture[/variant] with Go's names.
type Platform struct{ OS, Architecture, Variant string }

func (p Platform) String() string {
	return strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/")
}

// ParsePlatform parses a platform such as "linux/arm64" or "linux/arm/v7".
func ParsePlatform(text string) (Platform, error) {
	parts := strings.Split(text, "/")
	if len(parts) < 2 || len(parts) > 3 || slices.Contains(parts, "") {
		return Platform{}, bad("Platform", "%q must have the form linux/arm64 or linux/arm/v7", text)
	}
	return Platform{OS: parts[0], Architecture: parts[1], Variant: strings.Join(parts[2:], "")}, nil
}

// Runs reports whether platform p can run images built for image. Empty fields match anything.
func (p Platform) Runs(image Platform) bool {
	if image.OS != "" && p.OS != "" && image.OS != p.OS {
		return false
	}
	if image.Architecture != "" && p.Architecture != "" && image.Architecture != p.Architecture {
		return false
	}
	mine, err := strconv.Atoi(strings.TrimPrefix(p.Variant, "v"))
	its, err2 := strconv.Atoi(strings.TrimPrefix(image.Variant, "v"))
	return err != nil || err2 != nil || its <= mine
}

// Platform returns the platform that the image was built for.
func (i Image) Platform() Platform {
	return Platform{OS: i.OS, Architecture: i.Architecture, Variant: i.Variant}
}

// PullPolicy determines when Pull contacts the registry.
type PullPolicy string

// Pull policies.
const (
	PullMissing PullPolicy = "missing" // only if the image is not present; the default
	PullAlways  PullPolicy = "always"  // existing layers are not downloaded again
	PullNever   PullPolicy = "never"
)

// PullOptions configures Pull.
type PullOptions struct {
	Policy PullPolicy // default PullMissing
	// Platform is the required platform, such as "linux/arm64". The default is this machine's.
	Platform string
	// Logins holds credentials by registry or mirror host. Other hosts use those in Podman's auth.json.
	Logins map[string]Login
	// Suspect requests that the image be verified, and pulled again if it is damaged. Engine.Pull verifies only what it
	// has just pulled; wrappers also verify an image that is present.
	Suspect bool
	// FromCluster lets a wrapper fetch an image that was pushed to the cluster despite PullNever.
	// Engine.Pull ignores it.
	FromCluster bool
	// TLSVerify, if not nil, overrides the setting in /etc/containers/registries.conf.
	TLSVerify *bool
}

// Login holds the credentials for a registry.
type Login struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

// Pull ensures that an image is present for the requested platform and returns it. progress, if not nil, receives
// Podman's progress lines. The timeout is Timeouts.Transfer. Errors match ErrImageNotFound, ErrUnauthorized,
// ErrPullLimit, ErrNoRegistry, ErrBadTLS, ErrWrongPlatform, ErrNoSpace, ErrBadSpec, ErrRejected or ErrDown.
func (e *Engine) Pull(ctx context.Context, ref string, o PullOptions, progress func(line string)) (Image, error) {
	if progress == nil {
		progress = func(string) {}
	}
	want, err := e.wanted(ctx, o.Platform)
	if err != nil {
		return Image{}, fmt.Errorf("pull image %s: %w", ref, err)
	}
	local, err := e.Image(ctx, ref)
	switch {
	case o.Policy == PullAlways && Unreadable(err): // replaced below
	case err != nil && !errors.Is(err, ErrNotFound):
		return Image{}, err
	case o.Policy == PullNever && err != nil:
		return Image{}, fmt.Errorf("%w %s on this node, and the pull policy is never", ErrImageNotFound, ref)
	case o.Policy == PullNever:
		return local, fits(ref, local, want)
	case o.Policy == PullAlways:
	case o.Policy != "" && o.Policy != PullMissing:
		invalid := bad("Policy", "%q must be missing, always or never", o.Policy)
		return Image{}, fmt.Errorf("pull image %s: %w", ref, invalid)
	case err == nil && fits(ref, local, want) == nil:
		return local, nil
	}
	image, err := e.pullIntact(ctx, ref, o, want, progress)
	if errors.Is(err, errShortName) && !strings.Contains(strings.Split(ref, "/")[0], ".") {
		image, err = e.pullIntact(ctx, onDockerHub(ref), o, want, progress)
	}
	if err != nil {
		return Image{}, err
	}
	if err := fits(ref, image, want); err != nil {
		e.undoPull(ctx, ref, local, image)
		return image, err
	}
	return image, nil
}

// undoPull removes an unusable image and restores the previous image's names. Failures are only logged, since the next
// pull checks the image again.
func (e *Engine) undoPull(ctx context.Context, ref string, had, pulled Image) {
	if had.ID == pulled.ID {
		return
	}
	unwanted := ref
	if had.ID != "" {
		unwanted = pulled.ID
	}
	for _, name := range had.Names {
		if err := e.Tag(ctx, had.ID, name); err != nil {
			e.log.Warn("cannot restore image tag", "error", err)
		}
	}
	if err := e.RemoveImage(ctx, unwanted); err != nil {
		e.log.Info("cannot remove image for another platform", "error", err)
	}
}

// wanted parses platform or, if it is empty, returns this machine's platform.
func (e *Engine) wanted(ctx context.Context, platform string) (want Platform, err error) {
	if platform == "" {
		want, err = e.ownPlatform(ctx)
	} else {
		want, err = ParsePlatform(platform)
	}
	if want.Architecture == "arm" && (platform == "" || want.Variant == "") && e.isARMv6() {
		want.Variant = "v6"
	}
	return want, err
}

// isARMv6 reports whether this machine is an ARMv6, such as a Raspberry Pi 1 or Zero. Its kernel reports "CPU
// architecture: 7", so Podman 4.3 pulls arm/v7 images unless the request names the variant.
func (e *Engine) isARMv6() bool {
	cpu, _ := os.ReadFile(filepath.Join(e.root, "proc/cpuinfo")) // on error, Podman picks the variant
	return strings.Contains(string(cpu), "(v6l)")
}

func fits(ref string, image Image, want Platform) error {
	if want.Runs(image.Platform()) {
		return nil
	}
	return fmt.Errorf("use image %s: %w: found %s, need %s; try: %s",
		ref, ErrWrongPlatform, image.Platform(), want, Hint(ErrWrongPlatform))
}

// onDockerHub expands a short image name as Docker does.
func onDockerHub(ref string) string {
	if !strings.Contains(ref, "/") {
		ref = "library/" + ref
	}
	return "docker.io/" + ref
}

// pull pulls an image and returns its ID.
func (e *Engine) pull(
	parent context.Context, ref string, o PullOptions, want Platform, progress func(string),
) (string, error) {
	op := "pull image " + ref
	ctx, cancel := context.WithTimeout(parent, e.limits.Transfer)
	defer cancel()
	r := request{
		op:     op,
		method: http.MethodPost,
		path:   "/images/pull",
		pulls:  true,
		query:  url.Values{"reference": {ref}, "policy": {"always"}},
	}
	if o.Platform != "" || want.Variant == "v6" {
		r.query.Set("OS", want.OS)
		r.query.Set("Arch", want.Architecture)
		if want.Variant != "" {
			r.query.Set("Variant", want.Variant)
		}
	}
	if o.TLSVerify != nil {
		r.query.Set("tlsVerify", strconv.FormatBool(*o.TLSVerify))
	}
	if len(o.Logins) > 0 { // the header replaces Podman's own credentials, so merge them in
		logins := ownLogins(e.root)
		maps.Copy(logins, o.Logins)
		text, err := json.Marshal(logins)
		if err != nil {
			return "", fmt.Errorf("%s: encode the logins: %w", op, err)
		}
		r.header = http.Header{"X-Registry-Auth": {base64.URLEncoding.EncodeToString(text)}}
	}
	progress, stop := e.watchDownload(progress)
	defer stop()
	answer, err := e.streamWithin(ctx, r, e.limits.Act)
	if err != nil {
		return "", err
	}
	defer answer.Close()
	id, err := readPull(answer, progress)
	switch {
	case err == nil:
		return id, nil
	case errors.Is(err, errStreamEnded):
		return "", classify(parent, op+" on "+e.socket, errors.Join(err, ctx.Err()))
	}
	return "", fmt.Errorf("%s: %w", op, err)
}

// readPull reads the progress stream of a pull and returns the image ID.
func readPull(answer io.Reader, progress func(string)) (id string, err error) {
	reports := json.NewDecoder(answer)
	for {
		var report struct {
			Stream string `json:"stream"`
			Error  string `json:"error"`
			ID     string `json:"id"`
		}
		switch err := reports.Decode(&report); {
		case errors.Is(err, io.EOF) && id != "":
			return bareID(id), nil
		case err != nil:
			return "", fmt.Errorf("%w: %w", errStreamEnded, err)
		case report.Error != "":
			return "", pullFailure(pullMeaning(report.Error), report.Error)
		}
		for line := range strings.Lines(report.Stream) {
			if line = strings.TrimSpace(line); line != "" {
				progress(line)
			}
		}
		if report.ID != "" {
			id = report.ID
		}
	}
}

// errShortName means that Podman has no search registry to resolve a short image name.
var errShortName = errors.New("the image's name has no registry")

// pullErrorPatterns is like errorPatterns, for registry errors during a pull.
var pullErrorPatterns = []struct {
	words string
	means error
}{
	{"no space left on device", ErrNoSpace},
	{"toomanyrequests", ErrPullLimit},
	{"too many requests", ErrPullLimit},
	{"Too Many Requests", ErrPullLimit},
	{"short-name", errShortName},
	{"no image found in manifest list", ErrWrongPlatform},
	{"no image found in image index", ErrWrongPlatform},
	{"manifest unknown", ErrImageNotFound},
	{"name unknown", ErrImageNotFound},
	{"repository name not known", ErrImageNotFound},
	{"unauthorized", ErrUnauthorized},
	{"authentication required", ErrUnauthorized},
	{"invalid username/password", ErrUnauthorized},
	{"access to the resource is denied", ErrUnauthorized},
	{"denied:", ErrUnauthorized},
	{"401 ", ErrUnauthorized},
	{"403 ", ErrUnauthorized},
	{"x509:", ErrBadTLS},
	{"server gave HTTP response to HTTPS client", ErrBadTLS},
	{"tls:", ErrBadTLS},
	{"no such host", ErrNoRegistry},
	{"server misbehaving", ErrNoRegistry},
	{"connection refused", ErrNoRegistry},
	{"connection reset", ErrNoRegistry},
	{"network is unreachable", ErrNoRegistry},
	{"no route to host", ErrNoRegistry},
	{"i/o timeout", ErrNoRegistry},
	{"deadline exceeded", ErrNoRegistry},
	{"unexpected EOF", ErrNoRegistry},
	{"404 ", ErrImageNotFound},
}

// pullMeaning returns the sentinel error for Podman's pull error message.
func pullMeaning(text string) error {
	for _, t := range pullErrorPatterns {
		if strings.Contains(text, t.words) {
			return t.means
		}
	}
	return ErrRejected
}

// pullFailure wraps means with Podman's message and a hint.
func pullFailure(means error, text string) error {
	hint := Hint(means)
	if errors.Is(means, ErrImageNotFound) {
		hint = "check the image's name and tag"
	}
	if at := strings.LastIndex(text, "dial "); errors.Is(means, ErrNoRegistry) && at >= 0 {
		text = text[at:] // the prefix only repeats the registry name
	}
	if hint == "" {
		return fmt.Errorf("%w: %.300s", means, text)
	}
	return fmt.Errorf("%w: %.300s; try: %s", means, text, hint)
}

// Source is a registry or mirror from which Podman pulls an image.
type Source struct {
	// Ref is the image's full name at this source.
	Ref string
	// Insecure allows an unverified certificate or plain HTTP.
	Insecure bool
}

// ErrBlocked means that registries.conf blocks pulling the image.
var ErrBlocked = errors.New("blocked by registries.conf")

// Sources returns the sources of an image in the order that Podman tries them: the mirrors, then the registry or its
// replacement. config is the directory that contains registries.conf. name must be fully qualified.
func Sources(config, name string) ([]Source, error) {
	ForgetSources() // the user may edit the file at any time
	return CachedSources(config, name)
}

// vendorConfig returns /usr/share/containers for /etc/containers. Podman 6 reads its defaults there.
func vendorConfig(config string) string { return filepath.Join(config, "../../usr/share/containers") }

// ConfigFile returns the path of a file such as policy.json: in config, usually /etc/containers, or else the
// distribution's default. The file may not exist.
func ConfigFile(config, name string) string {
	if _, err := os.Stat(filepath.Join(config, name)); errors.Is(err, fs.ErrNotExist) {
		config = vendorConfig(config)
	}
	return filepath.Join(config, name)
}

// RegistryFiles returns the paths of registries.conf and its drop-in files, in the order in which Podman applies them.
func RegistryFiles(config string) []string {
	byName := map[string]string{}
	for _, dir := range []string{vendorConfig(config), config} {
		for _, dropIns := range []string{"registries.conf.d", "registries.rootful.conf.d"} {
			files, _ := os.ReadDir(filepath.Join(dir, dropIns)) // Podman skips a missing directory too
			for _, f := range files {
				if filepath.Ext(f.Name()) == ".conf" {
					byName[f.Name()] = filepath.Join(dir, dropIns, f.Name())
				}
			}
		}
	}
	paths := []string{ConfigFile(config, "registries.conf")}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		paths = append(paths, byName[name])
	}
	return paths
}

// ForgetSources makes CachedSources parse the files again.
func ForgetSources() { sysregistriesv2.InvalidateCache() }

// CachedSources is like Sources, but misses edits until ForgetSources is called.
func CachedSources(config, name string) ([]Source, error) {
	ref, err := reference.ParseNamed(name)
	if err != nil {
		return nil, fmt.Errorf("image name %s: %w", name, err)
	}
	registry, err := findRegistry(config, ref.String())
	switch {
	case err != nil:
		return nil, fmt.Errorf("read registries.conf: %w", err)
	case registry == nil:
		return []Source{{Ref: name}}, nil
	case registry.Blocked:
		return nil, fmt.Errorf("image %s: %w", name, ErrBlocked)
	}
	places, err := registry.PullSourcesFromReference(ref)
	if err != nil {
		return nil, fmt.Errorf("read registries.conf: %w", err)
	}
	var out []Source
	for _, p := range places {
		out = append(out, Source{Ref: p.Reference.String(), Insecure: p.Endpoint.Insecure})
	}
	return out, nil
}

// findRegistry returns the entry with the longest prefix of name, from the last file that has it, or nil. It reads the
// files one by one, because the library knows only one of Podman 6's drop-in directories.
func findRegistry(config, name string) (best *sysregistriesv2.Registry, _ error) {
	for _, file := range RegistryFiles(config) {
		if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		only := &types.SystemContext{SystemRegistriesConfPath: file, SystemRegistriesConfDirPath: noDropIns}
		entry, err := sysregistriesv2.FindRegistry(only, name)
		if _, invalid := errors.AsType[*sysregistriesv2.InvalidRegistries](err); invalid {
			entry, err = findInFirstFormat(file, name, err)
		}
		if err != nil {
			return nil, err
		}
		if entry != nil && (best == nil || len(entry.Prefix) >= len(best.Prefix)) {
			best = entry
		}
	}
	return best, nil
}

// noDropIns is a directory that cannot exist.
const noDropIns = "/proc/self/no-drop-ins"

// findInFirstFormat is findRegistry for a file with tables such as [registries.insecure], which Podman 4 and 5 read but
// the library rejects. For any other file it returns the library's error.
func findInFirstFormat(file, name string, rejection error) (best *sysregistriesv2.Registry, _ error) {
	var first sysregistriesv2.V1RegistriesConf //lint:ignore SA1019 nodes still have files of this format
	if _, err := toml.DecodeFile(file, &first); err != nil || reflect.ValueOf(first).IsZero() {
		return nil, rejection
	}
	conf, err := first.ConvertToV2()
	if err != nil {
		return nil, err
	}
	for _, entry := range conf.Registries {
		rest, begins := strings.CutPrefix(name, entry.Prefix)
		matches := begins && (rest == "" || strings.ContainsAny(rest[:1], "/:@"))
		if matches && (best == nil || len(entry.Prefix) > len(best.Prefix)) {
			best = &entry
		}
	}
	return best, nil
}

// ownLogins returns the credentials that the root user saved with "podman login" on the file system at root. For each
// registry, the first file with an entry wins.
func ownLogins(root string) map[string]Login {
	out := map[string]Login{}
	authFiles := []string{
		"run/containers/0/auth.json",
		"root/.config/containers/auth.json",
		"root/.docker/config.json",
	}
	for _, name := range authFiles {
		var file struct {
			Auths map[string]struct{ Auth []byte }
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil || json.Unmarshal(text, &file) != nil {
			continue // Podman skips missing files too
		}
		for registry, entry := range file.Auths {
			user, password, ok := strings.Cut(string(entry.Auth), ":")
			if _, known := out[registry]; ok && !known {
				out[registry] = Login{Username: user, Password: password}
			}
		}
	}
	return out
}
