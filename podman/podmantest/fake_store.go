package podmantest

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.podman.io/common/libnetwork/types"

	"piccolo.io/piccolo/podman"
)

// store is what of a Fake is neither a container nor an event. The fake's mu guards it.
type store struct {
	images   map[string]*podman.Image // by id
	registry map[string]podman.Image  // by the name to pull
	refusals map[string]string        // what pulling a name ends with
	networks map[string]types.Network
	volumes  map[string]map[string]any
	// volumeDir holds the volumes' files. If it is empty, they have none.
	volumeDir string
}

func newStore() store {
	s := store{
		images:   map[string]*podman.Image{},
		registry: map[string]podman.Image{},
		refusals: map[string]string{},
		networks: map[string]types.Network{"podman": {Name: "podman", Driver: "bridge", NetworkInterface: "podman0"}},
		volumes:  map[string]map[string]any{},
	}
	id := fmt.Sprintf("%064x", 0xa)
	s.images[id] = &podman.Image{
		ID:           id,
		Names:        []string{Image},
		Size:         1 << 20,
		OS:           "linux",
		Architecture: "amd64",
		CreatedAt:    started,
	}
	checked := fmt.Sprintf("%064x", 0xb)
	s.images[checked] = &podman.Image{
		ID:           checked,
		Names:        []string{CheckedImage},
		Size:         1 << 20,
		OS:           "linux",
		Architecture: "amd64",
		CreatedAt:    started,
		HealthCheck:  &podman.HealthCheck{Test: []string{"CMD", "/app", "health"}, Interval: time.Hour, Retries: 1},
		Volumes:      []string{"/cache"},
	}
	return s
}

// PutImage puts an image on the machine as if it had been loaded. An empty ID, OS and Architecture get
// values. It takes its names from other images.
func (f *Fake) PutImage(i podman.Image) podman.Image {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.putImage(i)
}

func (f *Fake) putImage(i podman.Image) podman.Image {
	if i.ID == "" {
		sum := sha256.Sum256([]byte(strings.Join(i.Names, " ")))
		i.ID = hex.EncodeToString(sum[:])
	}
	if i.OS == "" {
		i.OS, i.Architecture = "linux", "amd64"
	}
	if i.CreatedAt.IsZero() {
		i.CreatedAt = time.Now()
	}
	i.Size = max(i.Size, 1)
	for _, name := range i.Names {
		f.untag(name)
	}
	if old := f.images[i.ID]; old != nil {
		i.Names = append(slices.Clone(old.Names), i.Names...)
	}
	f.images[i.ID] = &i
	return i
}

// Publish makes an image one that Pull finds under its names.
func (f *Fake) Publish(i podman.Image) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, name := range i.Names {
		f.registry[name] = i
		delete(f.refusals, name)
	}
}

// RefusePull makes every pull of name end with Podman's words text, such as "unauthorized: …".
func (f *Fake) RefusePull(name, text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refusals[name] = text
}

// findImage is by id, its beginning, or name. Call with f.mu held.
func (f *Fake) findImage(ref string) *podman.Image {
	for _, i := range f.images {
		if slices.Contains(i.Names, ref) ||
			slices.Contains(i.Names, ref+":latest") ||
			len(ref) >= 12 && strings.HasPrefix(i.ID, bareID(ref)) {
			return i
		}
	}
	return nil
}

func bareID(id string) string { return strings.TrimPrefix(id, "sha256:") }

func (f *Fake) untag(name string) {
	for _, i := range f.images {
		i.Names = slices.DeleteFunc(slices.Clone(i.Names), func(n string) bool { return n == name })
	}
}

func imageMissing(w http.ResponseWriter, ref string) {
	reject(w, http.StatusNotFound, fmt.Sprintf("failed to find image %s: %s: image not known", ref, ref))
}

func digest(i *podman.Image) string {
	if i.Digest != "" {
		return i.Digest
	}
	return "sha256:" + i.ID
}

func (f *Fake) serveImage(w http.ResponseWriter, ref string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := f.findImage(ref)
	if i == nil {
		imageMissing(w, ref)
		return
	}
	body := map[string]any{
		"Id": i.ID, "Digest": digest(i), "RepoTags": i.Names, "RepoDigests": i.Digests, "Created": i.CreatedAt,
		"Architecture": i.Architecture, "Os": i.OS, "Size": i.Size, "Labels": i.Labels, "Config": map[string]any{
			"Volumes": set(i.Volumes),
		},
	}
	if h := i.HealthCheck; h != nil {
		body["Healthcheck"] = map[string]any{
			"Test":        h.Test,
			"Interval":    h.Interval,
			"Timeout":     h.Timeout,
			"StartPeriod": h.StartPeriod,
			"Retries":     h.Retries,
		}
	}
	answer(w, body)
}

func set(names []string) map[string]struct{} {
	m := map[string]struct{}{}
	for _, n := range names {
		m[n] = struct{}{}
	}
	return m
}

func (f *Fake) serveImages(w http.ResponseWriter) {
	f.mu.Lock()
	defer f.mu.Unlock()
	rows := []any{}
	for _, i := range f.images {
		row := map[string]any{
			"Id": i.ID, "RepoTags": i.Names, "RepoDigests": i.Digests, "Created": i.CreatedAt.Unix(), "Size": i.Size,
			"Labels": i.Labels, "Digest": digest(i),
		}
		if !f.old() {
			row["Arch"] = i.Architecture
			row["Os"] = i.OS
		}
		rows = append(rows, row)
	}
	answer(w, rows)
}

func (f *Fake) serveRemoveImage(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ref := r.PathValue("name")
	i := f.findImage(ref)
	if i == nil {
		imageMissing(w, ref)
		return
	}
	if slices.Contains(i.Names, ref) && len(i.Names) > 1 {
		f.untag(ref)
		answer(w, map[string]any{"Untagged": []string{ref}, "ExitCode": 0})
		return
	}
	for _, c := range f.containers {
		if c.ImageID == i.ID {
			reject(w, http.StatusConflict, fmt.Sprintf("image used by %s: image is in use by a container", c.ID))
			return
		}
	}
	delete(f.images, i.ID)
	answer(w, map[string]any{"Deleted": []string{i.ID}, "ExitCode": 0})
}

func (f *Fake) serveTag(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := f.findImage(r.PathValue("name"))
	if i == nil {
		imageMissing(w, r.PathValue("name"))
		return
	}
	name := r.URL.Query().Get("repo") + ":" + r.URL.Query().Get("tag")
	f.untag(name)
	i.Names = append(i.Names, name)
	w.WriteHeader(http.StatusCreated)
}

func (f *Fake) servePull(w http.ResponseWriter, r *http.Request) {
	ref := r.URL.Query().Get("reference")
	f.mu.Lock()
	defer f.mu.Unlock()
	fail := func(text string) { answer(w, map[string]any{"error": text}) }
	i, published := f.registry[ref]
	switch text, refused := f.refusals[ref]; {
	case refused:
		fail(text)
	case !published && strings.HasPrefix(ref, "127.0.0.1:"):
		message := fmt.Sprintf("initializing source docker://%s: pinging container registry: dial tcp: connect: "+
			"connection refused", ref)
		fail(message)
	case !published:
		fail(fmt.Sprintf("initializing source docker://%s: reading manifest: manifest unknown", ref))
	default:
		i.Names = []string{ref}
		answer(w, map[string]any{"stream": "Trying to pull " + ref + "...\n"})
		i = f.putImage(i)
		answer(w, map[string]any{"images": []string{i.ID}, "id": i.ID})
	}
}

// The fake's archives are the image as JSON.
func (f *Fake) serveSave(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ref := r.PathValue("name")
	i := f.findImage(ref)
	if i == nil {
		imageMissing(w, ref)
		return
	}
	answer(w, *i)
}

func (f *Fake) serveNetworks(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := r.PathValue("name")
	n, found := f.networks[name]
	if op != OpNetworks && op != OpCreateNetwork && !found {
		reject(w, http.StatusNotFound, "unable to find network with name or ID "+name+": network not found")
		return
	}
	switch op {
	case OpNetwork:
		answer(w, n)
	case OpNetworks:
		answer(w, slices.Collect(maps.Values(f.networks)))
	case OpCreateNetwork:
		if err := json.NewDecoder(r.Body).Decode(&n); err != nil {
			reject(w, http.StatusInternalServerError, "failed to decode request JSON payload: "+err.Error())
			return
		}
		if _, taken := f.networks[n.Name]; taken {
			reject(w, http.StatusConflict, "network name "+n.Name+" already used: network already exists")
			return
		}
		n.Created = time.Now()
		f.networks[n.Name] = n
		answer(w, n)
	case OpRemoveNetwork:
		report := map[string]any{"Name": name, "Err": nil}
		if f.uses(func(m *making) bool { _, on := m.Networks[name]; return on }) {
			report["Err"] = map[string]any{} // so does the real one
		} else {
			delete(f.networks, name)
		}
		answer(w, []any{report})
	}
}

func (f *Fake) serveVolumes(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	name := r.PathValue("name")
	v, found := f.volumes[name]
	if (op == OpVolume || op == OpRemoveVolume) && !found {
		reject(w, http.StatusNotFound, "no volume with name \""+name+"\" found: no such volume")
		return
	}
	switch op {
	case OpVolume:
		answer(w, v)
	case OpVolumes:
		answer(w, slices.Collect(maps.Values(f.volumes)))
	case OpRemoveVolume:
		f.serveRemoveVolume(w, name)
	case OpCreateVolume:
		var in struct {
			Name, Driver    string
			Labels, Options map[string]string
		}
		if err := json.NewDecoder(r.Body).Decode(&in); err != nil {
			reject(w, http.StatusInternalServerError, "Decode(): "+err.Error())
			return
		}
		w.WriteHeader(http.StatusCreated)
		answer(w, f.putVolume(in.Name, in.Driver, in.Labels, in.Options))
	}
}

func (f *Fake) serveRemoveVolume(w http.ResponseWriter, name string) {
	for _, c := range f.containers {
		if slices.Contains(c.Volumes, name) {
			message := "volume " + name + " is being used by the following container(s): " + c.ID + ": volume is being used"
			reject(w, http.StatusConflict, message)
			return
		}
	}
	f.removeVolume(name)
	w.WriteHeader(http.StatusNoContent)
}

func (f *Fake) removeVolume(name string) {
	delete(f.volumes, name)
	if f.volumeDir != "" {
		_ = os.RemoveAll(filepath.Join(f.volumeDir, name)) // a test's own directory
	}
	f.wrote()
}

// KeepVolumesIn gives each new volume the directory dir/NAME/_data.
func (f *Fake) KeepVolumesIn(dir string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.volumeDir = dir
}

func (f *Fake) putVolume(name, driver string, labels, options map[string]string) map[string]any {
	v := map[string]any{
		"Name": name, "Driver": driver, "Labels": labels, "Options": options, "CreatedAt": time.Now(),
		"Mountpoint": "/var/lib/containers/storage/volumes/" + name + "/_data",
	}
	if f.volumeDir != "" {
		dir := filepath.Join(f.volumeDir, name, "_data")
		v["Mountpoint"] = dir
		_ = os.MkdirAll(dir, 0o755) // otherwise its first use fails
	}
	f.volumes[name] = v
	return v
}

// uses reports whether a container was made in such a way. Call with f.mu held.
func (f *Fake) uses(how func(*making) bool) bool {
	for id := range f.containers {
		if m := f.made[id]; m != nil && how(m) {
			return true
		}
	}
	return false
}
