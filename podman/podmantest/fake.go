package podmantest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
)

// Fake is a Podman API server in memory. Its zero value is of no use; see NewFake. Safe for concurrent use.
type Fake struct {
	socket  string
	version string

	mu         sync.Mutex
	containers map[string]*podman.Container
	sick       map[string]bool // the next health check fails
	restart    map[string]bool // restart policy "always"
	usage      map[string]podman.Usage
	database   *os.File // Podman writes it whenever a container changes
	faults     map[string]*fault
	calls      map[string]int
	server     *http.Server
	served     chan struct{}
	serial     int
	around     func(op string, w http.ResponseWriter, r *http.Request, serve func())

	store
	made  map[string]*making
	slow  map[string]bool // the next health check does not end
	execs map[string]*running
	news  *sync.Cond // something was said, or ended
}

// fault makes an operation fail, or hang until over is closed.
type fault struct {
	err  error
	over chan struct{}
}

// NewFake starts a fake that answers as the given version of Podman does: "4.3.1" and "5.4.2" differ
// in the places that are known to matter. "" is "5.4.2". It ends with the test.
func NewFake(t testing.TB, version string) *Fake {
	t.Helper()
	version = cmp.Or(version, "5.4.2")
	// Not t.TempDir: with a long test's name the path would not fit into a socket's address.
	dir, err := os.MkdirTemp("", "fakepod")
	if err != nil {
		t.Fatalf("make a directory for the fake Podman's socket: %v", err)
	}
	storage := filepath.Join(dir, "storage")
	err = os.Mkdir(storage, 0o755)
	if err != nil {
		t.Fatalf("make a directory for the fake Podman's state: %v", err)
	}
	database, err := os.Create(filepath.Join(storage, "db.sql"))
	if err != nil {
		t.Fatalf("make the fake Podman's database: %v", err)
	}
	f := &Fake{
		socket: filepath.Join(dir, "podman.sock"), version: version,
		containers: map[string]*podman.Container{}, sick: map[string]bool{}, restart: map[string]bool{},
		usage: map[string]podman.Usage{}, database: database, faults: map[string]*fault{}, calls: map[string]int{},
		store: newStore(), made: map[string]*making{}, slow: map[string]bool{}, execs: map[string]*running{},
	}
	f.news = sync.NewCond(&f.mu)
	t.Cleanup(func() {
		f.Heal(operations...)
		f.Stop()
		database.Close()
		os.RemoveAll(dir)
	})
	link := filepath.Join(f.Root(), dir)
	if err := errors.Join(os.MkdirAll(filepath.Dir(link), 0o700), os.Symlink(dir, link), f.Start()); err != nil {
		t.Fatal(err)
	}
	return f
}

// Socket is the path of the API socket, the same through every Stop and Start.
func (f *Fake) Socket() string { return f.socket }

// Root is a file system root that contains only the fake's directory. It hides the directories of a real Podman, which
// only root may watch.
func (f *Fake) Root() string { return filepath.Join(filepath.Dir(f.socket), "fs") }

// Start listens again after Stop. It does nothing when it listens already.
func (f *Fake) Start() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.server != nil {
		return nil
	}
	os.Remove(f.socket)
	l, err := net.Listen("unix", f.socket)
	if err != nil {
		return fmt.Errorf("start the fake Podman: %w", err)
	}
	// As after a SIGKILL, the socket's file stays behind when the service ends.
	l.(*net.UnixListener).SetUnlinkOnClose(false)
	server := &http.Server{Handler: f.routes(), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan struct{})
	f.server = server
	f.served = served
	go func() {
		defer close(served)
		_ = server.Serve(l)
	}()
	return nil
}

// Stop ends the service as a SIGKILL does: connections break, the socket's file stays and nothing
// listens on it. The containers live on.
func (f *Fake) Stop() {
	f.mu.Lock()
	server := f.server
	served := f.served
	f.server = nil
	f.news.Broadcast()
	f.mu.Unlock()
	if server != nil {
		_ = server.Close()
		<-served
	}
}

// Fail makes the named operation answer with HTTP 500 and err's text until Heal.
func (f *Fake) Fail(op string, err error) { f.setFault(op, &fault{err: err}) }

// Hang makes the named operation stand still until Heal.
func (f *Fake) Hang(op string) { f.setFault(op, &fault{over: make(chan struct{})}) }

func (f *Fake) setFault(op string, x *fault) {
	if !slices.Contains(operations, op) {
		panic("podmantest: there is no operation " + op)
	}
	f.Heal(op)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults[op] = x
}

// Heal ends the faults of the named operations; what hung goes on.
func (f *Fake) Heal(ops ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, op := range ops {
		if x := f.faults[op]; x != nil && x.over != nil {
			close(x.over)
		}
		delete(f.faults, op)
	}
}

// Freeze makes every operation stand still, as a SIGSTOP does.
func (f *Fake) Freeze() {
	for _, op := range operations {
		f.Hang(op)
	}
}

// Thaw ends Freeze and every other fault.
func (f *Fake) Thaw() { f.Heal(operations...) }

// Calls is how often the named operation was asked for since the start of the fake.
func (f *Fake) Calls(op string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.calls[op]
}

// AllCalls returns Calls for every operation that was requested.
func (f *Fake) AllCalls() map[string]int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.calls)
}

// Put adds or replaces a container.
func (f *Fake) Put(c podman.Container) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c.Labels = maps.Clone(c.Labels)
	f.containers[c.ID] = &c
	f.wrote()
}

// Drop removes a container.
func (f *Fake) Drop(id string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.containers, id)
	f.wrote()
}

// Touch writes to the database and changes nothing.
func (f *Fake) Touch() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.wrote()
}

// wrote notes a change where Podman does. Call with f.mu held.
func (f *Fake) wrote() {
	if _, err := f.database.WriteAt([]byte{0}, 0); err != nil && !errors.Is(err, os.ErrClosed) {
		panic(err)
	}
}

// Use sets what Stats will measure for a running container; CPUPercent is kept up from now on.
func (f *Fake) Use(u podman.Usage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.usage[u.ID] = u
}

// The operations of a Fake that Fail, Hang and Calls know by name.
const (
	OpPing    = "ping"
	OpInfo    = "info"
	OpList    = "list"
	OpInspect = "inspect"
	OpStats   = "stats"

	OpCreate = "create"
	OpInit   = "init"
	OpStart  = "start"
	OpStop   = "stop"
	OpRemove = "remove"
	OpLogs   = "logs"

	OpExec       = "exec" // makes the session; OpExecStart runs it
	OpExecStart  = "exec start"
	OpExecState  = "exec inspect"
	OpExecResize = "exec resize"

	OpImage       = "image"
	OpImages      = "images"
	OpPull        = "pull"
	OpRemoveImage = "remove image"
	OpTag         = "tag"
	OpSave        = "save"

	OpNetwork       = "network"
	OpNetworks      = "networks"
	OpCreateNetwork = "create network"
	OpRemoveNetwork = "remove network"

	OpVolume       = "volume"
	OpVolumes      = "volumes"
	OpCreateVolume = "create volume"
	OpRemoveVolume = "remove volume"
)

// routes are the operations by what is asked for.
var routes = map[string]string{
	"GET /_ping":                  OpPing,
	"GET /info":                   OpInfo,
	"GET /containers/json":        OpList,
	"GET /containers/stats":       OpStats,
	"POST /containers/create":     OpCreate,
	"GET /containers/{id}/json":   OpInspect,
	"POST /containers/{id}/init":  OpInit,
	"POST /containers/{id}/start": OpStart,
	"POST /containers/{id}/stop":  OpStop,
	"DELETE /containers/{id}":     OpRemove,
	"GET /containers/{id}/logs":   OpLogs,
	"POST /containers/{id}/exec":  OpExec,
	"POST /exec/{id}/start":       OpExecStart,
	"GET /exec/{id}/json":         OpExecState,
	"POST /exec/{id}/resize":      OpExecResize,
	"GET /images/json":            OpImages,
	"GET /images/{name}/json":     OpImage,
	"DELETE /images/{name}":       OpRemoveImage,
	"POST /images/{name}/tag":     OpTag,
	"GET /images/{name}/get":      OpSave,
	"POST /images/pull":           OpPull,
	"GET /networks/json":          OpNetworks,
	"GET /networks/{name}/json":   OpNetwork,
	"POST /networks/create":       OpCreateNetwork,
	"DELETE /networks/{name}":     OpRemoveNetwork,
	"GET /volumes/json":           OpVolumes,
	"GET /volumes/{name}/json":    OpVolume,
	"POST /volumes/create":        OpCreateVolume,
	"DELETE /volumes/{name}":      OpRemoveVolume,
}

var operations = slices.Sorted(maps.Values(routes))

func (f *Fake) routes() http.Handler {
	mux := http.NewServeMux()
	for route, op := range routes {
		method, path, _ := strings.Cut(route, " ")
		handler := func(w http.ResponseWriter, r *http.Request) { f.intercept(op, w, r) }
		mux.HandleFunc(method+" /{version}/libpod"+path, handler)
	}
	return mux
}

func (f *Fake) serve(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	f.calls[op]++
	f.mu.Unlock()
	w.Header().Set("Libpod-API-Version", f.version)
	w.Header().Set("Server", "Libpod/"+f.version+" (linux)")
	w.Header().Set("Content-Type", "application/json")
	if err := f.suffer(op, r); err != nil {
		reject(w, http.StatusInternalServerError, err.Error())
		return
	}
	switch op {
	case OpPing:
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprint(w, "OK")
	case OpInfo:
		answer(w, f.wireInfo())
	case OpList:
		answer(w, f.wireList())
	case OpInspect:
		if body := f.wireInspect(r.PathValue("id")); body != nil {
			answer(w, body)
			return
		}
		message := fmt.Sprintf("no container with name or ID %q found: no such container", r.PathValue("id"))
		reject(w, http.StatusNotFound, message)
	case OpStats:
		answer(w, f.wireStats())
	case OpCreate:
		f.serveCreate(w, r)
	case OpInit, OpStart, OpStop, OpRemove:
		f.serveAct(op, w, r)
	case OpLogs:
		f.serveLogs(w, r)
	case OpExecStart:
		f.serveExecStart(w, r)
	case OpExec, OpExecState, OpExecResize:
		f.serveExec(op, w, r)
	case OpImage:
		f.serveImage(w, r.PathValue("name"))
	case OpImages:
		f.serveImages(w)
	case OpPull:
		f.servePull(w, r)
	case OpRemoveImage:
		f.serveRemoveImage(w, r)
	case OpTag:
		f.serveTag(w, r)
	case OpSave:
		f.serveSave(w, r)
	case OpNetwork, OpNetworks, OpCreateNetwork, OpRemoveNetwork:
		f.serveNetworks(op, w, r)
	case OpVolume, OpVolumes, OpCreateVolume, OpRemoveVolume:
		f.serveVolumes(op, w, r)
	}
}

// suffer waits out a hang and gives the error of a failure.
func (f *Fake) suffer(op string, r *http.Request) error {
	f.mu.Lock()
	x := f.faults[op]
	f.mu.Unlock()
	if x == nil {
		return nil
	}
	if x.over == nil {
		return x.err
	}
	select {
	case <-x.over:
	case <-r.Context().Done():
	}
	return nil
}

func answer(w http.ResponseWriter, body any) {
	if err := json.NewEncoder(w).Encode(body); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func reject(w http.ResponseWriter, status int, text string) {
	w.WriteHeader(status)
	answer(w, map[string]any{"cause": text, "message": text, "response": status})
}

// old: it plays Podman 4.
func (f *Fake) old() bool { return strings.HasPrefix(f.version, "4.") }

// started is when the fake's CPU counters began to run.
var started = time.Now()

func (f *Fake) wireInfo() any {
	return map[string]any{
		"host": map[string]any{"arch": "amd64", "os": "linux", "networkBackend": "netavark"},
		"store": map[string]any{
			"graphRoot": filepath.Join(filepath.Dir(f.socket), "storage"),
			"runRoot":   "/run/containers/storage",
		},
	}
}

func (f *Fake) wireList() any {
	f.mu.Lock()
	defer f.mu.Unlock()
	rows := []any{}
	for _, c := range f.sorted() {
		row := map[string]any{
			"Id":        c.ID,
			"Names":     []string{c.Name},
			"Image":     c.Image,
			"ImageID":   c.ImageID,
			"State":     string(c.State),
			"Status":    string(c.Health),
			"ExitCode":  c.ExitCode,
			"Exited":    c.State == podman.StateExited && !c.CutOff,
			"Pid":       c.PID,
			"StartedAt": c.StartedAt.Unix(),
			"ExitedAt":  c.FinishedAt.Unix(),
			"Created":   c.CreatedAt,
			"Labels":    c.Labels,
			"Ports":     nil,
			"Command":   []string{"serve"},
		}
		if !f.old() {
			row["Restarts"] = c.Restarts
		}
		rows = append(rows, row)
	}
	return rows
}

func (f *Fake) sorted() []*podman.Container {
	var all []*podman.Container
	for _, c := range f.containers {
		all = append(all, c)
	}
	slices.SortFunc(all, func(a, b *podman.Container) int { return strings.Compare(a.ID, b.ID) })
	return all
}

// find is by id or name. Call with f.mu held.
func (f *Fake) find(id string) *podman.Container {
	if c := f.containers[id]; c != nil {
		return c
	}
	for _, c := range f.containers {
		if c.Name == id {
			return c
		}
	}
	return nil
}

func (f *Fake) wireInspect(id string) any {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.find(id)
	if c == nil {
		return nil
	}
	status := string(c.State)
	if f.old() && c.State == podman.StateCreated {
		status = "configured"
	}
	state := map[string]any{
		"Status": status, "Running": c.State == podman.StateRunning, "OOMKilled": c.OOMKilled, "Pid": c.PID,
		"ExitCode": c.ExitCode, "StartedAt": c.StartedAt, "FinishedAt": c.FinishedAt,
	}
	if f.old() || c.Health != "" {
		health := map[string]any{"Status": string(c.Health), "FailingStreak": 0, "Log": nil}
		if m := f.made[c.ID]; m != nil && m.output != "" {
			health["Log"] = []any{map[string]any{"Output": m.output, "ExitCode": 0}}
		}
		state["Health"] = health
	}
	ports := map[string][]map[string]string{}
	for _, p := range c.Ports {
		key := fmt.Sprintf("%d/%s", p.ContainerPort, p.Protocol)
		ip := p.HostIP
		if f.old() && ip == "0.0.0.0" {
			ip = ""
		}
		ports[key] = append(ports[key], map[string]string{"HostIp": ip, "HostPort": fmt.Sprint(p.HostPort)})
	}
	mounts := []any{}
	for target, name := range c.VolumeAt {
		mounts = append(mounts, map[string]string{"Type": "volume", "Name": name, "Destination": target})
	}
	for _, path := range c.Writable {
		mounts = append(mounts, map[string]any{"Type": "bind", "Source": path, "RW": true})
	}
	var entrypoint any = []string{"/app"}
	if f.old() {
		entrypoint = "/app"
	}
	return map[string]any{
		"Id": c.ID, "Name": c.Name, "Created": c.CreatedAt, "Image": c.ImageID, "ImageName": c.Image,
		"RestartCount": c.Restarts, "State": state, "Mounts": mounts,
		"Config": map[string]any{
			"Labels":      c.Labels,
			"Entrypoint":  entrypoint,
			"StopTimeout": int(c.StopTimeout.Seconds()),
		},
		"NetworkSettings": map[string]any{"Ports": ports},
	}
}

func (f *Fake) wireStats() any {
	f.mu.Lock()
	defer f.mu.Unlock()
	rows := []any{}
	now := time.Now()
	for _, c := range f.sorted() {
		row := map[string]any{
			"ContainerID": c.ID,
			"Name":        c.Name,
			"CPUNano":     0,
			"SystemNano":  0,
			"MemUsage":    0,
			"MemLimit":    0,
		}
		if c.State == podman.StateRunning {
			u := f.usage[c.ID]
			row["CPUNano"] = uint64(u.CPUPercent / 100 * float64(now.Sub(started)))
			row["SystemNano"] = now.UnixNano()
			row["MemUsage"] = u.MemoryBytes
			row["MemLimit"] = u.MemoryLimit
		} else if !f.old() {
			continue
		}
		rows = append(rows, row)
	}
	return map[string]any{"Error": nil, "Stats": rows}
}
