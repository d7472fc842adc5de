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
	"slices"
	"strconv"
	"strings"
	"time"

	"go.podman.io/image/v5/docker/reference"
	"go.podman.io/image/v5/pkg/sysregistriesv2"
	"go.podman.io/image/v5/types"
)

// Image is one image that is on this machine.
type Image struct {
	ID     string   `json:"id"`               // 64 hex digits
	Digest string   `json:"digest,omitempty"` // of its manifest, "sha256:…"; what registries know it by
	Names  []string `json:"names,omitempty"`  // sorted, such as "docker.io/library/redis:7"; none for one left behind by a newer
	// Digests are its names with digests instead of tags.
	Digests      []string          `json:"digests,omitempty"`
	Size         int64             `json:"size"` // bytes, layers that it shares with others too
	Architecture string            `json:"architecture,omitempty"`
	OS           string            `json:"os,omitempty"`
	Variant      string            `json:"variant,omitempty"` // of the architecture, such as "v7"; no Podman up to 5.8 tells
	CreatedAt    time.Time         `json:"created_at,omitzero"`
	Labels       map[string]string `json:"labels,omitempty"`

	// These Images does not tell, only Image and Pull.
	HealthCheck *HealthCheck `json:"health_check,omitempty"`
	Volumes     []string     `json:"volumes,omitempty"` // paths that get a nameless volume
}

// Image gives one image by name or id. Errors match ErrImageNotFound, ErrRejected, ErrBadAnswer or ErrDown.
func (e *Engine) Image(ctx context.Context, ref string) (Image, error) {
	r := request{op: "inspect image " + ref, path: "/images/%s/json", values: []string{ref}, missing: ErrImageNotFound}
	return fetch(ctx, e, r, decodeImage)
}

// Images gives all images, sorted by name, without those that are only layers of others.
func (e *Engine) Images(ctx context.Context) ([]Image, error) {
	return fetch(ctx, e, request{op: "list images", path: "/images/json"}, decodeImages)
}

// RemoveImage takes the name ref from an image, and removes the image when it was its last or ref is an
// id; that there is none is no error. Errors match ErrInUse, ErrRejected or ErrDown.
func (e *Engine) RemoveImage(ctx context.Context, ref string) error {
	err := e.ask(ctx, request{
		op: "remove image " + ref, method: http.MethodDelete, path: "/images/%s", values: []string{ref},
		limit: e.limits.Act, missing: ErrImageNotFound,
	})
	return unless(err, ErrNotFound)
}

// Tag gives an image one more name, taking it from any other image. Errors match ErrImageNotFound,
// ErrBadSpec, ErrRejected or ErrDown.
func (e *Engine) Tag(ctx context.Context, ref, name string) error {
	repo, tag := name, "latest"
	if at := strings.LastIndexByte(name, ':'); at > strings.LastIndexByte(name, '/') {
		repo, tag = name[:at], name[at+1:]
	}
	if repo == "" || tag == "" || strings.Contains(name, "@") {
		return fmt.Errorf("tag image %s: %w", ref, bad("name", "%q is no name such as localhost/app:1", name))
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
		Volumes map[string]struct{} `json:"Volumes"`
	} `json:"Config"`
	HealthCheck *struct {
		Test        []string      `json:"Test"`
		Interval    time.Duration `json:"Interval"`
		Timeout     time.Duration `json:"Timeout"`
		StartPeriod time.Duration `json:"StartPeriod"`
		Retries     int           `json:"Retries"`
	} `json:"Healthcheck"`
}

// decodeImage reads the answer of GET /libpod/images/{name}/json.
func decodeImage(body []byte) (Image, error) {
	in, err := decodeJSON[inspectedImage](body)
	if err != nil {
		return Image{}, err
	}
	if in.ID == "" {
		return Image{}, fmt.Errorf("%w: an image without an id", ErrBadAnswer)
	}
	image := Image{
		ID: bareID(in.ID), Digest: in.Digest, Names: sorted(in.RepoTags), Digests: sorted(in.RepoDigests), Size: in.Size,
		Architecture: in.Architecture, OS: in.OS, Variant: in.Variant, CreatedAt: toTime(in.Created), Labels: in.Labels,
		Volumes: slices.Sorted(maps.Keys(in.Config.Volumes)),
	}
	if h := in.HealthCheck; h != nil && len(h.Test) > 0 {
		image.HealthCheck = &HealthCheck{
			Test: h.Test, Interval: h.Interval, Timeout: h.Timeout, StartPeriod: h.StartPeriod, Retries: h.Retries,
		}
	}
	return image, nil
}

// decodeImages reads the answer of GET /libpod/images/json.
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
	seen := map[string]bool{} // an image is listed once, whatever its names
	all := make([]Image, 0, len(rows))
	for _, r := range rows {
		id := bareID(r.ID)
		if id == "" || seen[id] {
			continue
		}
		seen[id] = true
		all = append(all, Image{
			ID: id, Digest: r.Digest, Names: sorted(r.RepoTags), Digests: sorted(r.RepoDigests), Size: r.Size, Architecture: r.Arch, OS: r.OS,
			CreatedAt: time.Unix(r.Created, 0).UTC(), Labels: r.Labels,
		})
	}
	slices.SortFunc(all, func(a, b Image) int {
		return slices.Compare(append(slices.Clone(a.Names), a.ID), append(slices.Clone(b.Names), b.ID))
	})
	return all, nil
}

// sorted, because Podman's order changes with every new name.
func sorted(names []string) []string {
	slices.Sort(names)
	return names
}

func bareID(id string) string { return strings.TrimPrefix(id, "sha256:") }

// Platform is a kind of machine, written os/architecture or os/architecture/variant as Go names them.
type Platform struct{ OS, Architecture, Variant string }

func (p Platform) String() string {
	return strings.TrimSuffix(p.OS+"/"+p.Architecture+"/"+p.Variant, "/")
}

// ParsePlatform reads "linux/arm64" or "linux/arm/v7".
func ParsePlatform(text string) (Platform, error) {
	parts := strings.Split(text, "/")
	if len(parts) < 2 || len(parts) > 3 || slices.Contains(parts, "") {
		return Platform{}, bad("Platform", "%q is not like linux/arm64 or linux/arm/v7", text)
	}
	return Platform{OS: parts[0], Architecture: parts[1], Variant: strings.Join(parts[2:], "")}, nil
}

// Runs reports whether a machine of this kind runs images of that kind. What is not known fits.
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

// Platform is what kind of machine the image is for.
func (i Image) Platform() Platform { return Platform{i.OS, i.Architecture, i.Variant} }

// PullPolicy is when Pull asks the registry.
type PullPolicy string

// The policies of Pull.
const (
	PullMissing PullPolicy = "missing" // when the image is not here; the default
	PullAlways  PullPolicy = "always"  // in any case; what is here already is not sent again
	PullNever   PullPolicy = "never"
)

// PullOptions say how to get an image.
type PullOptions struct {
	Policy PullPolicy // "" is PullMissing
	// Platform is the kind of machine that the image must be for, such as "linux/arm64"; "" is this one.
	Platform string
	// Logins by the host of a registry, which may be a mirror. For the others Podman uses those of its own auth.json.
	Logins map[string]Login
	// Suspect: the image that is here may be damaged. It is checked first, and brought
	// again where it is and where that can be done; Engine.Pull leaves that to others.
	Suspect bool
	// TLSVerify nil: as /etc/containers/registries.conf says.
	TLSVerify *bool
}

// Login is what a registry asks for.
type Login struct {
	Username string `json:"username"`
	Password string `json:"password"`
}

// Pull makes sure that an image is here and made for the wanted platform, and gives it. progress, which may
// be nil, hears Podman's own lines. It lasts at most Timeouts.Transfer. Errors match ErrImageNotFound,
// ErrUnauthorized, ErrPullLimit, ErrNoRegistry, ErrBadTLS, ErrWrongPlatform, ErrNoSpace, ErrBadSpec, ErrRejected or ErrDown.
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
	case err != nil && !errors.Is(err, ErrNotFound):
		return Image{}, err
	case o.Policy == PullNever && err != nil:
		return Image{}, fmt.Errorf("%w %s on this node, and the policy never forbids to pull it", ErrImageNotFound, ref)
	case o.Policy == PullNever:
		return local, fits(ref, local, want)
	case o.Policy == PullAlways:
	case o.Policy != "" && o.Policy != PullMissing:
		return Image{}, fmt.Errorf("pull image %s: %w", ref, bad("Policy", "%q is neither missing, always nor never", o.Policy))
	case err == nil && fits(ref, local, want) == nil:
		return local, nil
	}
	id, err := e.pull(ctx, ref, o, want, progress)
	if errors.Is(err, errShortName) && !strings.Contains(strings.Split(ref, "/")[0], ".") {
		id, err = e.pull(ctx, onDockerHub(ref), o, want, progress)
	}
	if err != nil {
		return Image{}, err
	}
	image, err := e.Image(ctx, id)
	if err != nil {
		return Image{}, err
	}
	if err := fits(ref, image, want); err != nil {
		e.undoPull(ctx, ref, local, image)
		return image, err
	}
	return image, nil
}

// undoPull undoes the pull of an image that cannot be used: its names go back to the image that had them.
// What fails of it does no harm; the next pull finds out.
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
			e.log.Warn("an image cannot get its name back", "error", err)
		}
	}
	if err := e.RemoveImage(ctx, unwanted); err != nil {
		e.log.Info("an image for another kind of machine stays", "error", err)
	}
}

// wanted reads the platform, or asks Podman for this machine's.
func (e *Engine) wanted(ctx context.Context, platform string) (want Platform, err error) {
	if platform != "" {
		want, err = ParsePlatform(platform)
	} else {
		var info Info
		info, err = e.Info(ctx)
		want = Platform{OS: info.Host.OS, Architecture: info.Host.Arch, Variant: info.Host.Variant}
	}
	if want.Architecture == "arm" && (platform == "" || want.Variant == "") && e.isARMv6() {
		want.Variant = "v6"
	}
	return want, err
}

// isARMv6 reports whether this is a Raspberry Pi 1 or Zero, or the like. Their kernel also reports "CPU architecture: 7",
// for which Podman 4.3 pulls arm/v7 images unless the request has the variant.
func (e *Engine) isARMv6() bool {
	cpu, _ := os.ReadFile(filepath.Join(e.root, "proc/cpuinfo")) // without it Podman decides
	return strings.Contains(string(cpu), "(v6l)")
}

func fits(ref string, image Image, want Platform) error {
	if want.Runs(image.Platform()) {
		return nil
	}
	return fmt.Errorf("use image %s: %w: it is for %s, needed is %s; try: %s", ref, ErrWrongPlatform, image.Platform(), want, Hint(ErrWrongPlatform))
}

// onDockerHub completes a name without a registry as Docker does.
func onDockerHub(ref string) string {
	if !strings.Contains(ref, "/") {
		ref = "library/" + ref
	}
	return "docker.io/" + ref
}

// pull gives the id of the image that came.
func (e *Engine) pull(parent context.Context, ref string, o PullOptions, want Platform, progress func(string)) (string, error) {
	op := "pull image " + ref
	ctx, cancel := context.WithTimeout(parent, e.limits.Transfer)
	defer cancel()
	r := request{op: op, method: http.MethodPost, path: "/images/pull", query: url.Values{"reference": {ref}, "policy": {"always"}}}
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
	if len(o.Logins) > 0 { // then Podman does not read its own
		logins := ownLogins(e.root)
		maps.Copy(logins, o.Logins)
		text, err := json.Marshal(logins)
		if err != nil {
			return "", fmt.Errorf("%s: encode the logins: %w", op, err)
		}
		r.header = http.Header{"X-Registry-Auth": {base64.URLEncoding.EncodeToString(text)}}
	}
	answer, err := e.stream(ctx, r)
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

// readPull follows the reports of a pull until its result.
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
			return "", pullFailure(report.Error)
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

// errShortName: the name has no registry, and Podman knows none to complete it.
var errShortName = errors.New("the image's name has no registry")

// pullTells are tells for what libraries of Podman say of registries.
var pullTells = []struct {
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

// pullFailure gives Podman's words about a pull a name and advice.
func pullFailure(text string) error {
	means := ErrRejected
	for _, t := range pullTells {
		if strings.Contains(text, t.words) {
			means = t.means
			break
		}
	}
	hint := Hint(means)
	if errors.Is(means, ErrImageNotFound) {
		hint = "check the image's name and tag"
	}
	if at := strings.LastIndex(text, "dial "); errors.Is(means, ErrNoRegistry) && at >= 0 {
		text = text[at:] // before it each library names the same registry
	}
	if hint == "" {
		return fmt.Errorf("%w: %.300s", means, text)
	}
	return fmt.Errorf("%w: %.300s; try: %s", means, text, hint)
}

// Suspicious reports whether what Podman or a container says may mean that an
// image is damaged on this machine's disk, as a power cut or a dying card leaves
// it. It may mean other things, too: CheckImage knows.
func Suspicious(text string) bool {
	text = strings.ToLower(text)
	for _, tell := range []string{
		"exec format error", "file too short", "invalid elf header", // of files that are empty
		ErrContainerDamaged.Error(), "creating container storage", "layer not known", "error locating item", "/overlay/", "/vfs/dir/",
		"integrity checksum", "unexpected eof", "input/output error", "bad message", "structure needs cleaning",
		"nil pointer dereference", // Podman 4.3 of an image without its layer
	} {
		if strings.Contains(text, tell) {
			return true
		}
	}
	return false
}

// CheckImage reads an image back from the disk, the content of each file, which
// Podman compares with the checksums that it took when the image came. That takes
// as long as reading it, and as much room on the disk for as long. Errors match
// ErrImageDamaged, ErrImageNotFound, ErrNoSpace or ErrDown.
func (e *Engine) CheckImage(ctx context.Context, ref string) error {
	op := "save image " + ref
	bounded, cancel := context.WithTimeout(ctx, e.limits.Transfer)
	defer cancel()
	answer, err := e.streamWithin(bounded, request{
		op: op, path: "/images/%s/get", values: []string{ref}, query: url.Values{"format": {"oci-archive"}}, missing: ErrImageNotFound,
	}, e.limits.Transfer)
	if errors.Is(err, ErrRejected) && !errors.Is(err, ErrNoSpace) {
		return fmt.Errorf("check image %s: %w: %w", ref, ErrImageDamaged, err)
	}
	if err != nil {
		return err
	}
	defer answer.Close()
	if _, err := io.Copy(io.Discard, answer); err != nil {
		return classify(ctx, op+" on "+e.socket, err)
	}
	return nil
}

// Source is a place that Podman pulls an image from.
type Source struct {
	// Ref is the image's full name there.
	Ref string
	// Insecure: its certificate is not checked, and it may have no TLS.
	Insecure bool
}

// ErrBlocked: registries.conf forbids to pull an image.
var ErrBlocked = errors.New("registries.conf blocks it")

// Sources are the places that Podman pulls an image from, in their order: the mirrors of its
// registry, and then that itself or what stands for it. config is the directory with
// registries.conf, and name the image's full one, with its registry.
func Sources(config, name string) ([]Source, error) {
	ref, err := reference.ParseNamed(name)
	if err != nil {
		return nil, fmt.Errorf("image name %s: %w", name, err)
	}
	file := filepath.Join(config, "registries.conf")
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		file = os.DevNull // a missing one is an error to the library
	}
	sysregistriesv2.InvalidateCache() // people change the file while this runs
	registry, err := sysregistriesv2.FindRegistry(&types.SystemContext{
		SystemRegistriesConfPath: file, SystemRegistriesConfDirPath: filepath.Join(config, "registries.conf.d"),
	}, ref.String())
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

// ownLogins are those of 'podman login' by root of the system whose files are below a directory. The first file that
// has one for a registry counts.
func ownLogins(root string) map[string]Login {
	out := map[string]Login{}
	for _, name := range []string{"run/containers/0/auth.json", "root/.config/containers/auth.json", "root/.docker/config.json"} {
		var file struct {
			Auths map[string]struct{ Auth []byte }
		}
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil || json.Unmarshal(text, &file) != nil {
			continue // Podman passes over what is not there
		}
		for registry, entry := range file.Auths {
			user, password, ok := strings.Cut(string(entry.Auth), ":")
			if _, known := out[registry]; ok && !known {
				out[registry] = Login{user, password}
			}
		}
	}
	return out
}
