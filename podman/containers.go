package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/topology/lean"
)

// State is the state of a container, normalized across Podman 4.x and 5.x.
type State string

// Container states.
const (
	StateCreated    State = "created" // never started; includes Podman's "configured" and "initialized"
	StateRunning    State = "running"
	StatePaused     State = "paused"
	StateRestarting State = "restarting"
	StateStopping   State = "stopping" // signaled to stop, but not yet exited
	StateExited     State = "exited"   // includes Podman's "stopped"
	StateRemoving   State = "removing"
	StateUnknown    State = "unknown" // unknown to Podman, or not recognized by this package
)

// Health is the result of a container's health check. It is empty if there is no check or it has not run yet.
type Health string

// Health check results.
const (
	HealthNone      Health = ""
	HealthStarting  Health = "starting"
	HealthHealthy   Health = "healthy"
	HealthUnhealthy Health = "unhealthy"
)

// Port is one published port.
type Port struct {
	HostIP        string `json:"host_ip"` // "0.0.0.0" for all addresses
	HostPort      uint16 `json:"host_port"`
	ContainerPort uint16 `json:"container_port"`
	Protocol      string `json:"protocol"` // "tcp", "udp" or "sctp"
}

// Container describes a container at one point in time. All times are in UTC. Do not modify its slices and maps:
// they are shared between snapshots.
type Container struct {
	ID       string `json:"id"` // 64 hex digits
	Name     string `json:"name"`
	Image    string `json:"image"`    // as requested, such as "localhost/app:1"
	ImageID  string `json:"image_id"` // 64 hex digits
	State    State  `json:"state"`
	Health   Health `json:"health,omitempty"`
	ExitCode int    `json:"exit_code"` // 0 unless State is StateExited
	// CutOff is true if the machine went down during the last run, as in a power cut, so Podman recorded no exit. State
	// is then StateExited, or StateCreated with Podman 4.3.
	CutOff bool `json:"cut_off,omitempty"`
	// OOMKilled is true if the kernel's OOM killer stopped the container. Podman 4.3.1 with crun never sets it.
	OOMKilled  bool              `json:"oom_killed,omitempty"`
	Restarts   int               `json:"restarts"` // by the restart policy, since the last manual start
	Ports      []Port            `json:"ports,omitempty"`
	CreatedAt  time.Time         `json:"created_at,omitzero"`
	StartedAt  time.Time         `json:"started_at,omitzero"`  // zero if never started
	FinishedAt time.Time         `json:"finished_at,omitzero"` // time of the last exit; zero if none
	Labels     map[string]string `json:"labels,omitempty"`
	PID        int               `json:"pid,omitempty"` // 0 if not running
	// StopTimeout is Spec.StopTimeout, or 0 if Podman does not report it.
	StopTimeout time.Duration `json:"stop_timeout,omitempty"`
	// Volumes lists the names of the mounted volumes, including anonymous ones such as those that the image declares.
	Volumes []string `json:"volumes,omitempty"`
	// VolumeAt holds the same names by mount target.
	VolumeAt map[string]string `json:"volume_at,omitempty"`
	// Writable lists the host paths of the volumes and bind mounts that the container can write to.
	Writable []string `json:"-"`
	// LogFile is the path of the log, if its driver uses a file.
	LogFile string `json:"-"`
	// Networks lists the networks of a container with its own network namespace, sorted.
	Networks []string `json:"-"`
	// NetNS is the path of the namespace that Podman has connected to Networks, while the container runs.
	NetNS string `json:"-"`
	// Addresses lists the IPv4 addresses that Podman has assigned. On the host network, it is 127.0.0.1.
	Addresses []netip.Addr `json:"-"`
}

// List returns all containers, running or not, sorted by name. A container that cannot be inspected has only the fields
// from Podman's list. Errors match ErrDown, ErrRejected or ErrBadAnswer.
func (e *Engine) List(ctx context.Context) ([]Container, error) {
	locked, others := e.containerLocks.exclude("id")
	rows, err := e.rows(ctx, others, e.limits.Act)
	if err != nil {
		return nil, err
	}
	seen, err := e.details(ctx, rows, e.limits.Act, nil)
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
	all = slices.AppendSeq(all, maps.Values(locked))
	sortByName(all)
	return all, nil
}

// maxInspects limits concurrent inspections, since a board has only a few cores.
const maxInspects = 4

// detail is the result of inspecting one container. err, if set, affects only that container.
type detail struct {
	container Container
	err       error
}

// details inspects the containers in rows and returns the results in the same order. It returns an error only if Podman
// is unusable and the error does not match tolerated, which may be nil.
func (e *Engine) details(ctx context.Context, rows []row, limit time.Duration, tolerated error) ([]detail, error) {
	out := make([]detail, len(rows))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxInspects)
	for i := range rows {
		g.Go(func() error {
			c, err := e.inspect(ctx, rows[i].ID, &rows[i], limit)
			out[i] = detail{container: c, err: err}
			if answered(err) || errors.Is(err, ErrNotFound) || errors.Is(err, tolerated) {
				return nil
			}
			return err
		})
	}
	return out, g.Wait()
}

// Inspect returns the container with the given ID or name. Errors match ErrNotFound, ErrDown, ErrRejected or
// ErrBadAnswer.
func (e *Engine) Inspect(ctx context.Context, id string) (Container, error) {
	return e.inspect(ctx, id, nil, e.limits.Act)
}

// inspect implements Inspect. listed is the container's row from a recent list, or nil.
func (e *Engine) inspect(ctx context.Context, id string, listed *row, limit time.Duration) (Container, error) {
	r := request{op: "inspect container " + id, path: "/containers/%s/json", values: []string{id}, limit: limit}
	if err := e.containerLocks.await(ctx, r.op, id, limit); err != nil {
		return Container{}, err
	}
	c, err := fetch(ctx, e, r, decodeInspect)
	switch {
	case err != nil:
	case c.State == StateCreated: // Podman 4.3 reports this state after a power cut
		c.CutOff = !c.StartedAt.IsZero()
	case c.State == StateExited && c.FinishedAt.IsZero():
		c.CutOff = true
	case c.State == StateExited && c.ExitCode == 0:
		listIsCurrent := listed != nil && listed.Started == c.StartedAt.Unix() && toState(listed.State) == c.State
		if listIsCurrent {
			c.CutOff = listed.container().CutOff
		} else {
			c.CutOff, err = e.cutOff(ctx, c.ID, limit)
		}
	}
	if err == nil {
		e.lastKnown.save(c)
	}
	return c, err
}

// cutOff fetches Container.CutOff, which only the list endpoint exposes. Comparing the start and exit times is
// unreliable, because the clock may have been set back in between.
func (e *Engine) cutOff(ctx context.Context, id string, limit time.Duration) (bool, error) {
	rows, err := e.rows(ctx, url.Values{"filters": {`{"id":["` + id + `"]}`}}, limit)
	if answered(err) { // only the list failed; the inspection is still valid
		err = nil
	}
	i := slices.IndexFunc(rows, func(r row) bool { return r.ID == id })
	return i >= 0 && rows[i].container().CutOff, err
}

// rows lists the containers that match query, or all containers if query is nil.
func (e *Engine) rows(ctx context.Context, query url.Values, limit time.Duration) ([]row, error) {
	r := request{op: "list containers", path: "/containers/json", query: url.Values{"all": {"true"}}, limit: limit}
	maps.Copy(r.query, query)
	return fetch(ctx, e, r, decodeList)
}

// answered reports whether err affects only one request, while Podman itself is working.
func answered(err error) bool {
	return errors.Is(err, ErrRejected) || errors.Is(err, ErrBadAnswer)
}

// The types below declare only the fields in use. The complete types in libpod/define vary between Podman versions
// (Entrypoint, Health) and take ten times as long to decode.

// row is an entry in Podman's container list. It is enough to detect a change, but incomplete: 4.x omits the restart
// count, and all versions omit exact times.
type row struct {
	ID       string            `json:"Id"`
	Names    []string          `json:"Names"`
	Image    string            `json:"Image"`
	ImageID  string            `json:"ImageID"`
	State    string            `json:"State"`
	Status   string            `json:"Status"` // health check result
	ExitCode int               `json:"ExitCode"`
	PID      int               `json:"Pid"`
	Restarts int               `json:"Restarts"` // since 5.0
	Started  int64             `json:"StartedAt"`
	Exited   int64             `json:"ExitedAt"`
	Ended    bool              `json:"Exited"` // Podman recorded the exit of the last run
	Created  time.Time         `json:"Created"`
	Labels   map[string]string `json:"Labels"`
}

// rowKey holds the row fields that are compared to detect a change.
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

// key returns the key that c's row is expected to have in Podman's list.
func (c *Container) key() rowKey {
	return rowKey{
		name: c.Name, state: c.State, health: c.Health, exitCode: c.ExitCode, pid: c.PID, restarts: c.Restarts,
		started: c.StartedAt.Unix(), exited: c.FinishedAt.Unix(), created: c.CreatedAt.UnixNano(),
	}
}

func (r *row) container() Container {
	c := Container{
		ID: r.ID, Name: r.name(), Image: r.Image, ImageID: r.ImageID, State: toState(r.State),
		Restarts: r.Restarts, CreatedAt: toTime(r.Created), Labels: withoutForged(r.Labels), PID: r.PID,
	}
	if c.State == StateExited {
		c.ExitCode = r.ExitCode
		c.CutOff = !r.Ended
	}
	return c
}

// decodeList parses the response of GET /libpod/containers/json. It drops rows with an empty or duplicate ID.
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
		// Without a health check, 4.x sends an empty Status and 5.x omits the field.
		Health struct {
			Status string `json:"Status"`
		} `json:"Health"`
	} `json:"State"`
	Config struct {
		Labels      map[string]string `json:"Labels"`
		StopTimeout uint              `json:"StopTimeout"` // in seconds
	} `json:"Config"`
	HostConfig struct {
		LogConfig   struct{ Path string }
		NetworkMode string
	} `json:"HostConfig"`
	Mounts []struct {
		Type   MountType `json:"Type"`
		Name   string    `json:"Name"`
		Target string    `json:"Destination"`
		Source string    `json:"Source"`
		RW     bool      `json:"RW"`
	} `json:"Mounts"`
	NetworkSettings struct {
		Ports map[string][]struct {
			HostIP   string `json:"HostIp"`
			HostPort string `json:"HostPort"`
		} `json:"Ports"`
		// Networks are those of the container whose network this one shares, if any.
		Networks   map[string]struct{ IPAddress string }
		SandboxKey string
	} `json:"NetworkSettings"`
}

// decodeInspect parses the response of GET /libpod/containers/{id}/json.
func decodeInspect(body []byte) (Container, error) {
	in, err := decodeJSON[inspected](body)
	if err != nil {
		return Container{}, err
	}
	if in.ID == "" {
		return Container{}, fmt.Errorf("%w: container has no ID", ErrBadAnswer)
	}
	c := Container{
		ID:          in.ID,
		Name:        in.Name,
		Image:       in.ImageName,
		ImageID:     in.Image,
		State:       toState(in.State.Status),
		Health:      toHealth(in.State.Health.Status),
		OOMKilled:   in.State.OOMKilled,
		Restarts:    in.RestartCount,
		CreatedAt:   toTime(in.Created),
		StartedAt:   toTime(in.State.StartedAt),
		FinishedAt:  toTime(in.State.FinishedAt),
		PID:         in.State.PID,
		StopTimeout: time.Duration(in.Config.StopTimeout) * time.Second,
		LogFile:     in.HostConfig.LogConfig.Path,
		Addresses:   in.addresses(),
	}
	if len(in.Config.Labels) > 0 {
		c.Labels = withoutForged(in.Config.Labels)
	}
	if c.State == StateExited {
		c.ExitCode = in.State.ExitCode
	}
	for _, m := range in.Mounts {
		if m.RW && strings.HasPrefix(m.Source, "/") {
			c.Writable = append(c.Writable, m.Source)
		}
		if m.Type == MountVolume {
			if c.VolumeAt == nil {
				c.VolumeAt = map[string]string{}
			}
			c.Volumes = append(c.Volumes, m.Name)
			c.VolumeAt[m.Target] = m.Name
		}
	}
	slices.Sort(c.Volumes)
	slices.Sort(c.Writable)
	if in.HostConfig.NetworkMode == "bridge" {
		c.Networks = slices.Sorted(maps.Keys(in.NetworkSettings.Networks))
		c.NetNS = in.NetworkSettings.SandboxKey
	}
	for inside, bindings := range in.NetworkSettings.Ports {
		for _, b := range bindings {
			if p, ok := toPort(inside, b.HostIP, b.HostPort); ok {
				c.Ports = append(c.Ports, p)
			}
		}
	}
	lean.SortFunc(c.Ports, func(a, b Port) int {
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

// toTime converts t to UTC so that equal instants compare equal. Podman uses year 1 for "never".
func toTime(t time.Time) time.Time {
	if t.Year() <= 1 {
		return time.Time{}
	}
	return t.UTC()
}

// toPort parses a port binding such as "80/tcp", "127.0.0.1", "8080".
func toPort(inside, hostIP, hostPort string) (Port, bool) {
	number, protocol, ok := strings.Cut(inside, "/")
	in, err := strconv.ParseUint(number, 10, 16)
	out, err2 := strconv.ParseUint(hostPort, 10, 16)
	if !ok || err != nil || err2 != nil {
		return Port{}, false
	}
	hostIP = cmp.Or(hostIP, "0.0.0.0") // 4.x reports "", 5.x "0.0.0.0"
	return Port{HostIP: hostIP, HostPort: uint16(out), ContainerPort: uint16(in), Protocol: protocol}, true
}

func sortByName(all []Container) {
	lean.SortFunc(all, func(a, b Container) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

// Start starts a container. It succeeds if the container is already running. Errors match ErrNotFound, ErrPortInUse,
// ErrRejected or ErrDown.
func (e *Engine) Start(ctx context.Context, id string) error {
	e.keepHook(ctx)
	return e.ask(ctx, request{
		op: "start container " + id, method: http.MethodPost, path: "/containers/%s/start", values: []string{id},
		limit: e.limits.Act, fine: http.StatusNotModified,
	})
}

// Stop sends a container its stop signal, then SIGKILL after grace (rounded up to whole seconds; 0 kills immediately).
// It waits up to grace plus Timeouts.Act for the container to exit, and succeeds if the container is not running.
// Errors match ErrNotFound, ErrRejected or ErrDown.
func (e *Engine) Stop(ctx context.Context, id string, grace time.Duration) error {
	seconds := wholeSeconds(grace)
	err := e.ask(ctx, request{
		op: "stop container " + id, method: http.MethodPost, path: "/containers/%s/stop", values: []string{id},
		query: url.Values{"timeout": {strconv.FormatUint(uint64(seconds), 10)}},
		limit: time.Duration(seconds)*time.Second + e.limits.Act, fine: http.StatusNotModified,
	})
	return unless(err, ErrNotRunning)
}

// Remove removes a container. It succeeds if the container does not exist. A running container is killed if force is
// set; otherwise the error matches ErrConflict. If volumes is set, anonymous volumes are removed too; named volumes
// never are. Errors match ErrConflict, ErrRejected or ErrDown.
func (e *Engine) Remove(ctx context.Context, id string, force, volumes bool) error {
	query := url.Values{"force": {strconv.FormatBool(force)}, "volumes": {strconv.FormatBool(volumes)}}
	if force {
		query.Set("timeout", "0")
	}
	err := e.ask(ctx, request{
		op: "remove container " + id, method: http.MethodDelete, path: "/containers/%s", values: []string{id},
		query: query,
	})
	return unless(err, ErrNotFound)
}

// ask sends a request and discards the response body.
func (e *Engine) ask(ctx context.Context, r request) error {
	return e.call(ctx, r, func(http.Header, []byte) error { return nil })
}

// unless returns err, or nil if err matches target.
func unless(err, target error) error {
	if errors.Is(err, target) {
		return nil
	}
	return err
}

// Usage is the current resource usage of a running container.
type Usage struct {
	ID          string  `json:"id"`
	Name        string  `json:"name"`
	CPUPercent  float64 `json:"cpu_percent"`  // 100 per busy core
	MemoryBytes uint64  `json:"memory_bytes"` // as counted by the memory cgroup
	MemoryLimit uint64  `json:"memory_limit"` // in bytes; the machine's memory if unlimited
}

// Stats returns the usage of all running containers. It takes two samples, Timeouts.Sample apart, because Podman's own
// CPU percentage is an average since the container started.
func (e *Engine) Stats(ctx context.Context) ([]Usage, error) {
	before, err := e.sample(ctx)
	if err != nil {
		return nil, err
	}
	from := time.Now()
	select {
	case <-time.After(e.limits.Sample):
	case <-ctx.Done():
		return nil, fmt.Errorf("get container stats on %s: %w", e.socket, ctx.Err())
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
	lean.SortFunc(all, func(a, b Usage) int { return slices.Compare([]string{a.Name, a.ID}, []string{b.Name, b.ID}) })
	return all, nil
}

const (
	// sample makes up to sampleTries attempts, sampleAgain apart.
	sampleTries = 4
	sampleAgain = 100 * time.Millisecond
)

// sample requests the stats of all containers, because a request by ID fails entirely if one container is gone. The
// request also fails if a container exits while Podman is reading it, so it is retried.
func (e *Engine) sample(ctx context.Context) (rows map[string]usageRow, err error) {
	r := request{
		op:    "get container stats",
		path:  "/containers/stats",
		query: url.Values{"stream": {"false"}},
		limit: e.limits.Call,
	}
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
	CPUNano  uint64 `json:"CPUNano"`    // cumulative CPU time
	At       uint64 `json:"SystemNano"` // 0 if not running; 4.x lists stopped containers too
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

// decodeStats parses the response of GET /libpod/containers/stats.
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
