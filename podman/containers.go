package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// State is what a container is doing. Podman 4.x and 5.x use slightly different words; these are the
// only ones that this package gives out.
type State string

// The states of a container.
const (
	StateCreated    State = "created"    // never started (Podman also says "configured", "initialized")
	StateRunning    State = "running"    //
	StatePaused     State = "paused"     // frozen by an operator
	StateRestarting State = "restarting" // between two runs
	StateStopping   State = "stopping"   // told to end, has not ended
	StateExited     State = "exited"     // ended (Podman also says "stopped")
	StateRemoving   State = "removing"   //
	StateUnknown    State = "unknown"    // Podman itself does not know, or a word newer than this table
)

// Health is the result of a container's health check; empty when it has none or never ran.
type Health string

// The results of a health check.
const (
	HealthNone      Health = ""
	HealthStarting  Health = "starting"
	HealthHealthy   Health = "healthy"
	HealthUnhealthy Health = "unhealthy"
)

// Port is one published port.
type Port struct {
	HostIP        string `json:"host_ip"` // "0.0.0.0" when it listens on every address
	HostPort      uint16 `json:"host_port"`
	ContainerPort uint16 `json:"container_port"`
	Protocol      string `json:"protocol"` // "tcp", "udp" or "sctp"
}

// Container is one container as Podman sees it at one moment. It is a plain value; do not change the
// slice and map inside, snapshots share them. All times are in UTC.
type Container struct {
	ID       string `json:"id"` // 64 hex digits
	Name     string `json:"name"`
	Image    string `json:"image"`    // as it was asked for, such as "localhost/app:1"
	ImageID  string `json:"image_id"` // 64 hex digits
	State    State  `json:"state"`
	Health   Health `json:"health,omitempty"`
	ExitCode int    `json:"exit_code"` // of the run that ended; 0 unless State is exited
	// CutOff: the newest run ended with the machine, as in a power cut, and Podman knows of no end. State is
	// exited then, or created with Podman 4.3.
	CutOff bool `json:"cut_off,omitempty"`
	// OOMKilled: the kernel ended it for want of memory. Podman 4.3.1 with crun never says so.
	OOMKilled  bool              `json:"oom_killed,omitempty"`
	Restarts   int               `json:"restarts"` // by the restart policy since the last start by hand
	Ports      []Port            `json:"ports,omitempty"`
	CreatedAt  time.Time         `json:"created_at,omitzero"`
	StartedAt  time.Time         `json:"started_at,omitzero"`  // zero: never started
	FinishedAt time.Time         `json:"finished_at,omitzero"` // of the last run that ended; zero: none did
	Labels     map[string]string `json:"labels,omitempty"`
	PID        int               `json:"pid,omitempty"` // 0 when no process runs
	// StopTimeout is as in Spec; 0 where Podman does not tell it.
	StopTimeout time.Duration `json:"stop_timeout,omitempty"`
}

// List gives all containers, running or not, sorted by name. A container whose details Podman cannot
// give is there with what the list itself says. Errors match ErrDown, ErrRejected or ErrBadAnswer.
func (e *Engine) List(ctx context.Context) ([]Container, error) {
	rows, err := e.rows(ctx, nil, e.limits.Act)
	if err != nil {
		return nil, err
	}
	seen, err := e.details(ctx, rows, e.limits.Act)
	if err != nil {
		return nil, err
	}
	all := make([]Container, 0, len(rows))
	for i, s := range seen {
		switch {
		case errors.Is(s.err, ErrNotFound): // removed since it was listed
		case s.err != nil:
			all = append(all, rows[i].container())
		default:
			all = append(all, s.container)
		}
	}
	sortByName(all)
	return all, nil
}

// maxInspects is how many containers are inspected at a time: a board's few cores do no more.
const maxInspects = 4

// detail is what Podman says of one container: the container, or an error that matches ErrNotFound,
// ErrRejected or ErrBadAnswer.
type detail struct {
	container Container
	err       error
}

// details inspects the containers of some rows and gives the answers in their order. An error means that
// Podman does not work.
func (e *Engine) details(ctx context.Context, rows []row, limit time.Duration) ([]detail, error) {
	out := make([]detail, len(rows))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxInspects)
	for i := range rows {
		g.Go(func() error {
			c, err := e.inspect(ctx, rows[i].ID, &rows[i], limit)
			out[i] = detail{c, err}
			if answered(err) || errors.Is(err, ErrNotFound) {
				return nil
			}
			return err
		})
	}
	return out, g.Wait()
}

// Inspect gives one container by id or name. Errors match ErrNotFound, ErrDown, ErrRejected or
// ErrBadAnswer.
func (e *Engine) Inspect(ctx context.Context, id string) (Container, error) {
	return e.inspect(ctx, id, nil, e.limits.Act)
}

// inspect is Inspect for a container that the list has just told of, in listed; nil if it has not.
func (e *Engine) inspect(ctx context.Context, id string, listed *row, limit time.Duration) (Container, error) {
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}, limit: limit}
	c, err := fetch(ctx, e, r, decodeInspect)
	switch {
	case err != nil:
	case c.State == StateCreated: // as Podman 4.3 has it after a power cut
		c.CutOff = !c.StartedAt.IsZero()
	case c.State == StateExited && c.FinishedAt.IsZero():
		c.CutOff = true
	case c.State == StateExited && c.ExitCode == 0 && listed != nil && listed.Started == c.StartedAt.Unix() && toState(listed.State) == c.State:
		c.CutOff = listed.container().CutOff
	case c.State == StateExited && c.ExitCode == 0:
		c.CutOff, err = e.cutOff(ctx, c.ID, limit)
	}
	return c, err
}

// cutOff asks for Container.CutOff, which only the list tells. The times of the last end and of the newest
// start do not: the clock may have gone back between the two.
func (e *Engine) cutOff(ctx context.Context, id string, limit time.Duration) (bool, error) {
	rows, err := e.rows(ctx, url.Values{"filters": {`{"id":["` + id + `"]}`}}, limit)
	if answered(err) { // the container itself can be read
		err = nil
	}
	i := slices.IndexFunc(rows, func(r row) bool { return r.ID == id })
	return i >= 0 && rows[i].container().CutOff, err
}

// rows lists the containers that pass the filters of a query, nil for all.
func (e *Engine) rows(ctx context.Context, query url.Values, limit time.Duration) ([]row, error) {
	r := request{op: "list containers", path: "/containers/json", query: url.Values{"all": {"true"}}, limit: limit}
	maps.Copy(r.query, query)
	return fetch(ctx, e, r, decodeList)
}

// answered reports whether Podman works and only this one question went wrong.
func answered(err error) bool {
	return errors.Is(err, ErrRejected) || errors.Is(err, ErrBadAnswer)
}

// The types here name only the fields that are used. libpod/define has complete ones; they change
// their types between Podman versions (Entrypoint, Health) and cost ten times the decoding.

// row is one entry of Podman's list: enough to know that a container changed, not all that there is
// to know (4.x lists no restarts, neither lists exact times).
type row struct {
	ID       string            `json:"Id"`
	Names    []string          `json:"Names"`
	Image    string            `json:"Image"`
	ImageID  string            `json:"ImageID"`
	State    string            `json:"State"`
	Status   string            `json:"Status"` // the health check's result
	ExitCode int               `json:"ExitCode"`
	PID      int               `json:"Pid"`
	Restarts int               `json:"Restarts"` // since 5.0
	Started  int64             `json:"StartedAt"`
	Exited   int64             `json:"ExitedAt"`
	Ended    bool              `json:"Exited"` // Podman knows of the newest run's end
	Created  time.Time         `json:"Created"`
	Labels   map[string]string `json:"Labels"`
}

// rowKey is what of a row differs after any change that matters.
type rowKey struct {
	name                     string
	state                    State
	health                   Health
	exitCode, pid, restarts  int
	started, exited, created int64
}

func (r *row) name() string {
	if len(r.Names) == 0 {
		return ""
	}
	return r.Names[0]
}

func (r *row) key() rowKey {
	k := rowKey{
		name: r.name(), state: toState(r.State), health: toHealth(r.Status), pid: r.PID, restarts: r.Restarts,
		started: r.Started, exited: r.Exited, created: r.Created.UnixNano(),
	}
	if k.state == StateExited {
		k.exitCode = r.ExitCode
	}
	return k
}

// key is that of the row with which Podman lists an inspected container, as far as the list tells.
func (c *Container) key() rowKey {
	return rowKey{
		name: c.Name, state: c.State, health: c.Health, exitCode: c.ExitCode, pid: c.PID, restarts: c.Restarts,
		started: c.StartedAt.Unix(), exited: c.FinishedAt.Unix(), created: c.CreatedAt.UnixNano(),
	}
}

func (r *row) container() Container {
	c := Container{
		ID: r.ID, Name: r.name(), Image: r.Image, ImageID: r.ImageID, State: toState(r.State),
		Restarts: r.Restarts, CreatedAt: toTime(r.Created), Labels: r.Labels, PID: r.PID,
	}
	if c.State == StateExited {
		c.ExitCode, c.CutOff = r.ExitCode, !r.Ended
	}
	return c
}

// decodeList reads the answer of GET /libpod/containers/json. Every row has an id, no id twice.
func decodeList(body []byte) ([]row, error) {
	rows, err := decodeJSON[[]row](body)
	if err != nil {
		return nil, err
	}
	seen := make(map[string]bool, len(rows))
	return slices.DeleteFunc(rows, func(r row) bool {
		drop := r.ID == "" || seen[r.ID]
		seen[r.ID] = true
		return drop
	}), nil
}

type inspected struct {
	ID           string    `json:"Id"`
	Name         string    `json:"Name"`
	Created      time.Time `json:"Created"`
	Image        string    `json:"Image"`
	ImageName    string    `json:"ImageName"`
	RestartCount int       `json:"RestartCount"`
	State        struct {
		Status     string    `json:"Status"`
		OOMKilled  bool      `json:"OOMKilled"`
		PID        int       `json:"Pid"`
		ExitCode   int       `json:"ExitCode"`
		StartedAt  time.Time `json:"StartedAt"`
		FinishedAt time.Time `json:"FinishedAt"`
		// 4.x always has it, with an empty Status for a container without a check; 5.x leaves it out.
		Health struct {
			Status string `json:"Status"`
		} `json:"Health"`
	} `json:"State"`
	Config struct {
		Labels      map[string]string `json:"Labels"`
		StopTimeout uint              `json:"StopTimeout"` // in seconds
	} `json:"Config"`
	NetworkSettings struct {
		Ports map[string][]struct {
			HostIP   string `json:"HostIp"`
			HostPort string `json:"HostPort"`
		} `json:"Ports"`
	} `json:"NetworkSettings"`
}

// decodeInspect reads the answer of GET /libpod/containers/{id}/json.
func decodeInspect(body []byte) (Container, error) {
	in, err := decodeJSON[inspected](body)
	if err != nil {
		return Container{}, err
	}
	if in.ID == "" {
		return Container{}, fmt.Errorf("%w: a container without an id", ErrBadAnswer)
	}
	c := Container{
		ID: in.ID, Name: in.Name, Image: in.ImageName, ImageID: in.Image,
		State: toState(in.State.Status), Health: toHealth(in.State.Health.Status),
		OOMKilled: in.State.OOMKilled, Restarts: in.RestartCount,
		CreatedAt: toTime(in.Created), StartedAt: toTime(in.State.StartedAt), FinishedAt: toTime(in.State.FinishedAt),
		PID: in.State.PID, StopTimeout: time.Duration(in.Config.StopTimeout) * time.Second,
	}
	if len(in.Config.Labels) > 0 {
		c.Labels = in.Config.Labels
	}
	if c.State == StateExited {
		c.ExitCode = in.State.ExitCode
	}
	for inside, bindings := range in.NetworkSettings.Ports {
		for _, b := range bindings {
			if p, ok := toPort(inside, b.HostIP, b.HostPort); ok {
				c.Ports = append(c.Ports, p)
			}
		}
	}
	slices.SortFunc(c.Ports, func(a, b Port) int {
		return cmp.Or(cmp.Compare(a.ContainerPort, b.ContainerPort), cmp.Compare(a.Protocol, b.Protocol),
			cmp.Compare(a.HostPort, b.HostPort), cmp.Compare(a.HostIP, b.HostIP))
	})
	return c, nil
}

func toState(word string) State {
	switch word {
	case "configured", "created", "initialized":
		return StateCreated
	case "exited", "stopped":
		return StateExited
	case "running", "paused", "restarting", "stopping", "removing":
		return State(word)
	}
	return StateUnknown
}

func toHealth(word string) Health {
	switch Health(word) {
	case HealthStarting, HealthHealthy, HealthUnhealthy:
		return Health(word)
	}
	return HealthNone
}

// toTime drops the location, so that equal moments are equal values. Podman's "never" is year 1.
func toTime(t time.Time) time.Time {
	if t.Year() <= 1 {
		return time.Time{}
	}
	return t.UTC()
}

// toPort reads a binding such as "80/tcp" → "127.0.0.1", "8080".
func toPort(inside, hostIP, hostPort string) (Port, bool) {
	number, protocol, ok := strings.Cut(inside, "/")
	in, err := strconv.ParseUint(number, 10, 16)
	out, err2 := strconv.ParseUint(hostPort, 10, 16)
	if !ok || err != nil || err2 != nil {
		return Port{}, false
	}
	if hostIP == "" { // 4.x says "", 5.x "0.0.0.0"
		hostIP = "0.0.0.0"
	}
	return Port{HostIP: hostIP, HostPort: uint16(out), ContainerPort: uint16(in), Protocol: protocol}, true
}

func sortByName(all []Container) {
	slices.SortFunc(all, func(a, b Container) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

// Start starts a container that does not run; that it runs already is no error. Errors match ErrNotFound,
// ErrPortInUse, ErrRejected or ErrDown.
func (e *Engine) Start(ctx context.Context, id string) error {
	return e.ask(ctx, request{
		op: "start container " + id, method: http.MethodPost, path: "/containers/%s/start", values: []string{id},
		limit: e.limits.Act, fine: http.StatusNotModified,
	})
}

// Stop sends the container its stop signal and, when it has not ended within grace (whole seconds, rounded
// up; 0 kills at once), SIGKILL. It returns when the container has ended, at the latest after grace and
// Timeouts.Act. That it does not run, or was never started, is no error. Errors match ErrNotFound,
// ErrRejected or ErrDown.
func (e *Engine) Stop(ctx context.Context, id string, grace time.Duration) error {
	seconds := *wholeSeconds(grace)
	err := e.ask(ctx, request{
		op: "stop container " + id, method: http.MethodPost, path: "/containers/%s/stop", values: []string{id},
		query: url.Values{"timeout": {strconv.FormatUint(uint64(seconds), 10)}},
		limit: time.Duration(seconds)*time.Second + e.limits.Act, fine: http.StatusNotModified,
	})
	return unless(err, ErrNotRunning)
}

// Remove removes a container; that there is none is no error. force kills it first when it runs, else that
// is an error that matches ErrConflict. volumes removes its nameless volumes too; those with a name always
// stay. Errors match ErrConflict, ErrRejected or ErrDown.
func (e *Engine) Remove(ctx context.Context, id string, force, volumes bool) error {
	query := url.Values{"force": {strconv.FormatBool(force)}, "volumes": {strconv.FormatBool(volumes)}}
	if force {
		query.Set("timeout", "0")
	}
	err := e.ask(ctx, request{
		op: "remove container " + id, method: http.MethodDelete, path: "/containers/%s", values: []string{id},
		query: query, limit: e.limits.Act,
	})
	return unless(err, ErrNotFound)
}

// ask is one request whose answer says nothing more than that it was done.
func (e *Engine) ask(ctx context.Context, r request) error {
	return e.call(ctx, r, func(http.Header, []byte) error { return nil })
}

// unless gives nil for the one error that means that there is nothing to do.
func unless(err, target error) error {
	if errors.Is(err, target) {
		return nil
	}
	return err
}

// Usage is what a running container uses at the moment.
type Usage struct {
	ID          string  `json:"id"`
	Name        string  `json:"name"`
	CPUPercent  float64 `json:"cpu_percent"`  // of one core, so 4 busy cores are 400
	MemoryBytes uint64  `json:"memory_bytes"` // as the memory cgroup counts it
	MemoryLimit uint64  `json:"memory_limit"` // bytes; the machine's memory when there is no limit
}

// Stats measures all running containers. It takes Timeouts.Sample (250 ms) and two requests, because what Podman
// itself calls CPU % is the mean since the container started.
func (e *Engine) Stats(ctx context.Context) ([]Usage, error) {
	before, err := e.sample(ctx)
	if err != nil {
		return nil, err
	}
	from := time.Now()
	select {
	case <-time.After(e.limits.Sample):
	case <-ctx.Done():
		return nil, fmt.Errorf("measure containers on %s: %w", e.socket, ctx.Err())
	}
	after, err := e.sample(ctx)
	if err != nil {
		return nil, err
	}
	took := time.Since(from)
	var all []Usage
	for id, now := range after {
		all = append(all, now.since(before[id], took))
	}
	slices.SortFunc(all, func(a, b Usage) int { return slices.Compare([]string{a.Name, a.ID}, []string{b.Name, b.ID}) })
	return all, nil
}

const (
	// sampleTries bounds how often one sample is asked for, with sampleAgain between them.
	sampleTries = 4
	sampleAgain = 100 * time.Millisecond
)

// sample always asks for all: a list of ids fails as a whole when one of them has gone. All of them do, too, when one
// ends while Podman looks at it, so that is asked again.
func (e *Engine) sample(ctx context.Context) (rows map[string]usageRow, err error) {
	r := request{op: "measure containers", path: "/containers/stats", query: url.Values{"stream": {"false"}}}
	for range sampleTries {
		if rows, err = fetch(ctx, e, r, decodeStats); !errors.Is(err, ErrRejected) {
			break
		}
		select {
		case <-time.After(sampleAgain):
		case <-ctx.Done():
			return nil, err
		}
	}
	return rows, err
}

type usageRow struct {
	ID       string `json:"ContainerID"`
	Name     string `json:"Name"`
	CPUNano  uint64 `json:"CPUNano"`    // CPU time since the start
	At       uint64 `json:"SystemNano"` // 0: it does not run (4.x lists it nevertheless)
	MemUsage uint64 `json:"MemUsage"`
	MemLimit uint64 `json:"MemLimit"`
}

func (now usageRow) since(before usageRow, took time.Duration) Usage {
	u := Usage{ID: now.ID, Name: now.Name, MemoryBytes: now.MemUsage, MemoryLimit: now.MemLimit}
	if before.At != 0 && now.CPUNano >= before.CPUNano && took > 0 {
		u.CPUPercent = 100 * float64(now.CPUNano-before.CPUNano) / float64(took)
	}
	return u
}

// decodeStats reads the answer of GET /libpod/containers/stats.
func decodeStats(body []byte) (map[string]usageRow, error) {
	var in struct {
		Error json.RawMessage `json:"Error"`
		Stats []usageRow      `json:"Stats"`
	}
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrBadAnswer, err)
	}
	if len(in.Error) > 0 && string(in.Error) != "null" {
		return nil, fmt.Errorf("%w: %.300s", ErrRejected, in.Error)
	}
	rows := make(map[string]usageRow, len(in.Stats))
	for _, r := range in.Stats {
		if r.ID != "" && r.At != 0 {
			rows[r.ID] = r
		}
	}
	return rows, nil
}
