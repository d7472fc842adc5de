package dockerhost

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
)

// fakeDocker is an engine with the project my_farm, in a directory of the test.
type fakeDocker struct {
	t         *testing.T
	engine    Engine
	root, dir string

	mu         sync.Mutex
	containers []Container
	volumes    map[string]Volume
	policies   map[string]RestartPolicy
	// actions lists the stops and starts that have changed a container.
	actions []string
	// refused is an action that fails, such as "stop db".
	refused string
}

func newFakeDocker(t *testing.T) *fakeDocker {
	d := &fakeDocker{t: t, root: resolved(t.TempDir()), volumes: map[string]Volume{}, policies: map[string]RestartPolicy{}}
	d.dir = filepath.Join(d.root, "my_farm")
	runtest.OK(t, os.Mkdir(d.dir, 0o755))
	short, err := os.MkdirTemp("", "docker") // the path of a socket is limited
	runtest.OK(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(short) })
	listener, err := net.Listen("unix", filepath.Join(short, "socket"))
	runtest.OK(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: d}}
	server.Start()
	t.Cleanup(server.Close)
	d.engine = Engine{Host: "unix://" + listener.Addr().String()}
	return d
}

func (d *fakeDocker) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	d.mu.Lock()
	defer d.mu.Unlock()
	parts := strings.Split(r.URL.Path, "/")[1:]
	at := slices.IndexFunc(d.containers, func(c Container) bool { return c.ID == parts[1] })
	volume, isVolume := d.volumes[parts[1]]
	var answer any
	switch {
	case r.URL.Path == "/containers/json":
		answer = d.containers
	case parts[0] == "volumes" && isVolume:
		answer = volume
	case at < 0:
		w.WriteHeader(http.StatusNotFound)
	case parts[2]+" "+parts[1] == d.refused:
		w.WriteHeader(http.StatusInternalServerError)
		answer = map[string]string{"message": "refused"}
	case parts[2] == "json":
		answer = map[string]any{"HostConfig": map[string]any{"RestartPolicy": d.policies[parts[1]]}}
	case parts[2] == "update":
		var update struct{ RestartPolicy RestartPolicy }
		_ = json.NewDecoder(r.Body).Decode(&update)
		d.policies[parts[1]] = update.RestartPolicy
	case d.containers[at].Runs() == (parts[2] == "start"):
		w.WriteHeader(http.StatusNotModified)
	default:
		d.containers[at].State = map[string]string{"start": "running", "stop": "exited"}[parts[2]]
		d.actions = append(d.actions, parts[2]+" "+parts[1])
	}
	if answer != nil {
		_ = json.NewEncoder(w).Encode(answer)
	}
}

// run adds a running container, whose ID and name are those of its service.
func (d *fakeDocker) run(service string, mounts ...Mount) *Container {
	labels := map[string]string{labelProject: "my_farm", labelService: service, labelDirectory: d.dir}
	c := Container{ID: service, Names: []string{"/" + service}, State: "running", Labels: labels, Mounts: mounts}
	d.containers = append(d.containers, c)
	return &d.containers[len(d.containers)-1]
}

// volume creates a volume, and returns its mount.
func (d *fakeDocker) volume(name, target string) Mount {
	m := d.bind(filepath.Join(d.root, "volumes", name), target)
	m.Type = "volume"
	m.Name = name
	d.volumes[name] = Volume{Name: name, Driver: "local", Mountpoint: m.Source}
	return m
}

// bind creates a directory, and returns its mount.
func (d *fakeDocker) bind(source, target string) Mount {
	runtest.OK(d.t, os.MkdirAll(source, 0o755))
	return Mount{Type: "bind", Source: source, Destination: target, RW: true}
}

func (d *fakeDocker) load(text string) compose.Result {
	d.t.Helper()
	runtest.OK(d.t, os.WriteFile(filepath.Join(d.dir, "compose.yaml"), []byte(text), 0o644))
	past := func(string) compose.Past { return compose.Past{Copied: true} }
	read, err := compose.Load(d.t.Context(), compose.Options{Dir: d.dir, Past: past, Env: map[string]string{"ROOT": d.root}})
	runtest.OK(d.t, err)
	return read
}

// find looks for the project of a Compose file.
func (d *fakeDocker) find(text string) *Project {
	d.t.Helper()
	p, err := Find(d.t.Context(), []Engine{d.engine}, d.load(text))
	runtest.OK(d.t, err)
	return p
}
