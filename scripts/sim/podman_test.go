//go:build sim

package sim

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/scripts/sim/kernel"
)

// servePodman adds delays, downloads and the services' behavior to the fake.
func (b *board) servePodman(op string, w http.ResponseWriter, r *http.Request, serve func()) {
	id := r.PathValue("id")
	switch op {
	case podmantest.OpPull:
		image, err := b.pull(r.Context(), r.URL.Query().Get("reference"))
		answer := map[string]any{"images": []string{image.ID}, "id": image.ID}
		if err != nil {
			answer = map[string]any{"error": "initializing source: " + strings.ReplaceAll(err.Error(), "MANIFEST_UNKNOWN", "manifest unknown")}
		}
		w.Header().Set("Libpod-API-Version", "5.4.2")
		_ = json.NewEncoder(w).Encode(answer) // the daemon may have gone
		return
	case podmantest.OpCreate, podmantest.OpStart, podmantest.OpStop, podmantest.OpRemove:
		time.Sleep(kernel.Between(50*time.Millisecond, 600*time.Millisecond))
	case podmantest.OpCreateVolume: // the fake does not convert the options as Podman does, and the files need no owner
		var volume map[string]any
		if json.NewDecoder(r.Body).Decode(&volume) == nil {
			maps.DeleteFunc(volume, func(key string, _ any) bool { return strings.EqualFold(key, "options") })
		}
		r.Body = io.NopCloser(bytes.NewReader(must(json.Marshal(volume))))
	case podmantest.OpExec: // a health check
		if s := b.running(id); s != nil {
			b.Podman.Act(b.t, map[bool]podmantest.Act{true: podmantest.Heal, false: podmantest.Sicken}[s.healthy()], id, "")
		}
	}
	before := b.running(id)
	if op == podmantest.OpStop && before != nil {
		before.terminate()
	}
	serve()
	if op == podmantest.OpStart && before == nil {
		b.started(id)
	} else if before != nil && b.running(id) == nil {
		note("    %s stops", before)
	}
}

func (b *board) pull(ctx context.Context, ref string) (pulled podman.Image, err error) {
	parsed, err := name.ParseReference(ref)
	if err != nil {
		return pulled, err
	}
	transport := new(http.Transport)
	defer transport.CloseIdleConnections()
	image, err := remote.Image(parsed, remote.WithContext(ctx), remote.WithTransport(transport))
	if err != nil {
		return pulled, err
	}
	files := mutate.Extract(image)
	defer files.Close()
	release, err := fileIn(files, "release")
	id, idErr := image.ConfigName()
	config, configErr := image.ConfigFile()
	if err := cmp.Or(err, idErr, configErr, ctx.Err()); err != nil {
		return pulled, err
	}
	time.Sleep(kernel.Between(100*time.Millisecond, 2*time.Second))
	b.releases.Store(id.Hex, release)
	digest := must(image.Digest()).String()
	return b.Podman.PutImage(podman.Image{
		ID: id.Hex, Names: []string{ref}, Digest: digest, Digests: []string{parsed.Context().Name() + "@" + digest},
		Volumes: slices.Sorted(maps.Keys(config.Config.Volumes)),
	}), nil
}

// fileIn returns a file of a tar archive, or io.EOF.
func fileIn(archive io.Reader, name string) (string, error) {
	for files := tar.NewReader(archive); ; {
		if h, err := files.Next(); err != nil {
			return "", err
		} else if path.Clean(h.Name) == name {
			content, err := io.ReadAll(files)
			return string(content), err
		}
	}
}

// service is one run of a container. It behaves as life's service.sh, with one row per line of the file db, or
// as journal.sh.
type service struct {
	podman.Container
	on                    *board
	app, name             string
	version               string
	data                  *os.Root // like a mount, it follows a renamed directory
	needsDatabase, broken bool
	serves                time.Time
	writers               []*writer
}

func (s *service) String() string { return fmt.Sprintf("%s %s (%s)", s.on.Name, s.Name, s.version) }

// running returns the service of a container that runs, or nil.
func (b *board) running(id string) *service {
	if s, ok := b.services.Load(id); ok && slices.ContainsFunc(b.Podman.Containers(), func(c podman.Container) bool { return c.PID == s.(*service).PID }) {
		return s.(*service)
	}
	return nil
}

func (b *board) started(id string) {
	all := b.Podman.Containers()
	i := slices.IndexFunc(all, func(c podman.Container) bool { return c.ID == id && c.PID != 0 })
	if i < 0 {
		return
	}
	var spec struct {
		Env          map[string]string
		Mounts       []struct{ Source, Destination string }
		HealthConfig struct{ Test []string }
	}
	check(json.Unmarshal(b.Podman.Made(id), &spec))
	s := &service{Container: all[i], on: b, app: all[i].Labels[workload.LabelApp], name: all[i].Labels[workload.LabelService]}
	paths := map[string]string{}
	for target, volume := range s.VolumeAt {
		paths[target] = b.volumeDir(volume)
	}
	for _, m := range spec.Mounts {
		paths[m.Destination] = m.Source
	}
	release, _ := b.releases.Load(s.ImageID)
	s.serves = time.Now().Add(kernel.Between(100*time.Millisecond, 2*time.Second))
	var secret []byte
	var err error
	if spec.Env["JOURNAL"] != "" {
		err = s.startJournal(spec.Env, paths)
	} else if secret, err = os.ReadFile(paths["/run/secrets/password"]); err == nil && s.name == "db" {
		s.data, err = os.OpenRoot(paths["/data"])
	}
	s.version = fmt.Sprintf("%s %s %s", release, spec.Env["CONFIG"], secret)
	s.needsDatabase = strings.Contains(strings.Join(spec.HealthConfig.Test, " "), "//db:")
	s.broken = err != nil || strings.Contains(s.version, "bad")
	note("    %s starts", s)
	if err != nil && s.name != "job" {
		note("    %s lacks a mount, so it exits: %v", s, err) // Podman would refuse the start
	}
	b.services.Store(id, s)
	switch {
	case s.name == "job":
		time.AfterFunc(5*time.Second, func() { b.Podman.Exit(s.PID, map[bool]int{false: 1}[s.reachesDatabase()]) })
	case s.broken:
		time.AfterFunc(100*time.Millisecond, func() { b.Podman.Exit(s.PID, 1) })
	}
}

// serving returns the instances of a service that answer a client. from is nil for the laptop.
func (c *cluster) serving(app, name string, from *board) (all []*service) {
	for _, b := range c.boards {
		if b != from && (b.unplugged.Load() || from != nil && from.unplugged.Load()) {
			continue
		}
		for _, container := range b.Podman.Containers() {
			found, _ := b.services.Load(container.ID)
			if s, ok := found.(*service); ok && s.PID == container.PID && s.app == app && s.name == name && !s.broken && time.Now().After(s.serves) {
				all = append(all, s)
			}
		}
	}
	return all
}

func (s *service) reachesDatabase() bool { return len(s.on.serving(s.app, "db", s.on)) > 0 }

func (s *service) healthy() bool {
	return !s.broken && time.Now().After(s.serves) && (!s.needsDatabase || s.reachesDatabase())
}

func (c *cluster) Ask(app string, port int, query string) (string, error) {
	all := c.serving(app, map[bool]string{true: "web", false: "db"}[port == 80], nil)
	if len(all) == 0 {
		return "", errors.New("connection refused")
	}
	s := all[rand.IntN(len(all))]
	switch query {
	case "version":
		return s.version, nil
	case "start":
		return fmt.Sprint(s.PID), nil
	case "note":
		note, err := s.data.ReadFile("note")
		return string(note), err
	case "rows":
		rows, err := s.data.ReadFile("db")
		if errors.Is(err, fs.ErrNotExist) {
			return "", nil
		}
		return string(rows), err
	}
	return "", appendTo(s.data, "db", query+"\n")
}

func (*cluster) Rows(archive string) (string, error) {
	f, err := os.Open(archive)
	if err != nil {
		return "", err
	}
	defer f.Close()
	rows, err := fileIn(f, "db")
	if err == io.EOF {
		err = nil
	}
	return rows, errors.Join(err, os.Remove(archive))
}

// installPrograms provides the child processes of volume transfers.
func installPrograms(bin string) {
	exit := func(stderr *os.File, err error) int {
		if err != nil {
			fmt.Fprintln(stderr, err)
			return 2
		}
		return 0
	}
	kernel.Programs[filepath.Base(must(os.Executable()))] = func(ctx context.Context, args []string, stdin, stdout, stderr *os.File) int {
		time.Sleep(kernel.Between(50*time.Millisecond, time.Second))
		return exit(stderr, transfer.Main(ctx, args[1], stdin, stdout, stderr))
	}
	writeFile(bin+"/tar", nil, 0o755)
	kernel.Programs["tar"] = func(_ context.Context, _ []string, _, stdout, stderr *os.File) int {
		w := tar.NewWriter(stdout)
		root := must(tar.FileInfoHeader(must(os.Stat(".")), ""))
		root.Name = "./"
		return exit(stderr, cmp.Or(w.WriteHeader(root), addFiles(w), w.Close()))
	}
}

// addFiles archives the working directory, whose files may grow meanwhile.
func addFiles(w *tar.Writer) error {
	return filepath.Walk(".", func(name string, info os.FileInfo, err error) error {
		if err != nil || name == "." {
			return err
		}
		var content []byte
		if !info.IsDir() {
			content, err = os.ReadFile(name)
		}
		h := must(tar.FileInfoHeader(info, ""))
		h.Name, h.Size = "./"+name, int64(len(content))
		if err = cmp.Or(err, w.WriteHeader(h)); err == nil {
			_, err = w.Write(content)
		}
		return err
	})
}
