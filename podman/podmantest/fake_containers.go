package podmantest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/podman"
)

// Run creates a container as Harness wants it.
func (f *Fake) Run(t testing.TB, s Spec) string {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.find(s.Name) != nil {
		t.Fatalf("the fake Podman has a container %q already", s.Name)
	}
	f.serial++
	c := &podman.Container{
		ID:        fmt.Sprintf("%064x", f.serial),
		Name:      s.Name,
		Image:     Image,
		ImageID:   fmt.Sprintf("%064x", 0xa),
		State:     podman.StateCreated,
		Labels:    s.Labels,
		Ports:     s.Ports,
		CreatedAt: time.Now(),
	}
	if s.Health {
		c.Health = podman.HealthStarting
	}
	f.containers[c.ID] = c
	f.restart[c.ID] = s.Restart
	f.usage[c.ID] = podman.Usage{ID: c.ID, MemoryBytes: 1 << 20, MemoryLimit: 1 << 30, CPUPercent: 1}
	f.start(c)
	if s.Exit > 0 {
		f.end(c, s.Exit)
	}
	return c.ID
}

func (f *Fake) start(c *podman.Container) {
	f.serial++
	c.State = podman.StateRunning
	c.PID = 1000 + f.serial
	c.StartedAt = time.Now()
	c.ExitCode = 0
	c.CutOff = false
	f.wrote()
}

func (f *Fake) end(c *podman.Container, code int) {
	c.State = podman.StateExited
	c.PID = 0
	c.FinishedAt = time.Now()
	c.ExitCode = code
	f.news.Broadcast()
	f.wrote()
}

// Act changes a container as Harness wants it.
func (f *Fake) Act(t testing.TB, a Act, id, name string) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.containers[id]
	if c == nil {
		t.Fatalf("the fake Podman has no container %s to %s", id, a)
		return
	}
	switch a {
	case Stop:
		f.end(c, 0)
	case Start:
		c.Restarts = 0
		f.start(c)
	case Pause:
		c.State = podman.StatePaused
		f.wrote()
	case Unpause:
		c.State = podman.StateRunning
		f.wrote()
	case Rename:
		c.Name = name
		f.wrote()
	case Remove:
		f.remove(c)
	case Crash:
		f.end(c, 137)
		if f.restart[id] {
			c.Restarts++
			f.start(c)
		}
	case Check:
		f.check(c)
	case Sicken, Heal:
		f.sick[id] = a == Sicken
		f.slow[id] = false
		f.news.Broadcast()
		f.wrote()
	case Stall:
		f.slow[id] = true
	default:
		t.Fatalf("the fake Podman cannot %s", a)
	}
}

// check runs the health check of c. Call with f.mu held.
func (f *Fake) check(c *podman.Container) {
	c.Health = f.verdict(c)
	f.wrote()
}

// unlocked lets others use the fake for a while. Call with f.mu held.
func (f *Fake) unlocked(d time.Duration) {
	f.mu.Unlock()
	defer f.mu.Lock()
	<-time.After(d)
}

// Service changes the service as Harness wants it.
func (f *Fake) Service(t testing.TB, a ServiceAct) {
	t.Helper()
	switch a {
	case ServiceKill:
		f.Stop()
	case ServiceStart:
		if err := f.Start(); err != nil {
			t.Fatal(err)
		}
	case ServiceFreeze:
		f.Freeze()
	case ServiceThaw:
		f.Thaw()
	default:
		t.Fatalf("the fake Podman's service cannot %s", a)
	}
}

// making is what a container was created with, as far as the fake acts on it.
type making struct {
	raw      json.RawMessage
	Command  []string                   `json:"command"`
	Env      map[string]string          `json:"env"`
	Labels   map[string]string          `json:"labels"`
	Name     string                     `json:"name"`
	Image    string                     `json:"image"`
	Tty      bool                       `json:"terminal"`
	Networks map[string]json.RawMessage `json:"Networks"`
	Devices  []struct {
		Path string `json:"path"`
	} `json:"devices"`
	Ports []struct {
		HostIP        string `json:"host_ip"`
		HostPort      uint16 `json:"host_port"`
		ContainerPort uint16 `json:"container_port"`
		Protocol      string `json:"protocol"`
	} `json:"portmappings"`
	Volumes      []volumeUse `json:"volumes"`
	Mounts       []mountUse  `json:"mounts"`
	ImageVolumes string      `json:"image_volume_mode"`
	Log          struct {
		Driver string `json:"driver"`
	} `json:"log_configuration"`
	Health struct {
		Test    []string
		Retries int
	} `json:"healthconfig"`
	StopTimeout int `json:"stop_timeout"` // in seconds

	nameless []string // its volumes without a name
	streak   int
	output   string // of the last health check
	said     []saying
}

// Made is what the container was created with, as it was sent to Podman's API; nil for one that Run or Put
// made.
func (f *Fake) Made(id string) json.RawMessage {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.find(id); c != nil && f.made[c.ID] != nil {
		return f.made[c.ID].raw
	}
	return nil
}

func (f *Fake) serveCreate(w http.ResponseWriter, r *http.Request) {
	raw, err := io.ReadAll(r.Body)
	m := &making{raw: raw}
	if err == nil {
		err = json.Unmarshal(raw, m)
	}
	if err != nil {
		reject(w, http.StatusInternalServerError, "decode(): "+err.Error())
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	image := f.findImage(m.Image)
	switch missing := f.missing(m); {
	case image == nil:
		reject(w, http.StatusNotFound, "no such image: "+m.Image+": image not known")
	case f.find(m.Name) != nil:
		reject(w, http.StatusInternalServerError,
			fmt.Sprintf("creating container storage: the container name %q is already in use by %s. "+
				"You have to remove that container to be able to reuse that name: that name is already in use",
				m.Name, f.find(m.Name).ID))
	case missing != "":
		reject(w, http.StatusInternalServerError, missing)
	default:
		c := f.make(m, image)
		w.WriteHeader(http.StatusCreated)
		answer(w, map[string]any{"Id": c.ID, "Warnings": []string{}})
	}
}

// missing says what a container would lack.
func (f *Fake) missing(m *making) string {
	for name := range m.Networks {
		if _, found := f.networks[name]; !found {
			return "unable to find network with name or ID " + name + ": network not found"
		}
	}
	for _, d := range m.Devices {
		if d.Path == "/dev/nothing:/dev/nothing:rwm" {
			return "stat /dev/nothing: no such file or directory"
		}
	}
	return ""
}

func (f *Fake) make(m *making, image *podman.Image) *podman.Container {
	f.serial++
	labels := maps.Clone(image.Labels)
	if labels == nil {
		labels = map[string]string{}
	}
	maps.Copy(labels, m.Labels)
	c := &podman.Container{
		ID: fmt.Sprintf("%064x", f.serial), Name: m.Name, Image: m.Image, ImageID: image.ID, State: podman.StateCreated,
		Labels: labels, CreatedAt: time.Now(), StopTimeout: time.Duration(cmp.Or(m.StopTimeout, 10)) * time.Second,
	}
	for _, p := range m.Ports {
		p.HostIP = cmp.Or(p.HostIP, "0.0.0.0")
		p.HostPort = cmp.Or(p.HostPort, uint16(32768+f.serial))
		p.Protocol = cmp.Or(p.Protocol, "tcp")
		c.Ports = append(c.Ports, podman.Port(p))
	}
	for _, target := range image.Volumes {
		hasVolume := slices.ContainsFunc(m.Volumes, func(v volumeUse) bool { return v.Dest == target })
		if !hasVolume && !slices.Contains(m.Mounts, mountUse{target}) && m.ImageVolumes != "ignore" {
			m.Volumes = append(m.Volumes, volumeUse{Dest: target})
		}
	}
	for _, v := range m.Volumes {
		if v.Name == "" {
			f.serial++
			v.Name = fmt.Sprintf("%064x", f.serial)
			if f.around != nil { // the user sees only the first digits
				v.Name = fmt.Sprintf("%08x%056x", f.serial, 0)
			}
			m.nameless = append(m.nameless, v.Name)
		}
		if f.volumes[v.Name] == nil {
			f.putVolume(v.Name, "local", nil, nil)
		}
		if c.VolumeAt == nil {
			c.VolumeAt = map[string]string{}
		}
		c.Volumes = append(c.Volumes, v.Name)
		c.VolumeAt[v.Dest] = v.Name
	}
	f.containers[c.ID] = c
	f.made[c.ID] = m
	f.usage[c.ID] = podman.Usage{ID: c.ID, MemoryBytes: 1 << 20, MemoryLimit: 1 << 30, CPUPercent: 1}
	f.wrote()
	return c
}

// verb is what the program of a container was told to do.
func (m *making) verb() string {
	if m == nil || len(m.Command) == 0 {
		return "serve"
	}
	return m.Command[0]
}

func (m *making) checked() bool {
	return m != nil && len(m.Health.Test) > 0 && m.Health.Test[0] != "NONE"
}

func (f *Fake) serveAct(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.find(r.PathValue("id"))
	if c == nil {
		message := fmt.Sprintf("no container with name or ID %q found: no such container", r.PathValue("id"))
		reject(w, http.StatusNotFound, message)
		return
	}
	running := c.State == podman.StateRunning
	switch op {
	case OpInit: // the fake has no networks or mounts to set up
		w.WriteHeader(http.StatusNoContent)
	case OpStart:
		f.serveStart(w, c)
	case OpStop:
		if c.State == podman.StateExited {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		if running {
			f.stop(c, r.URL.Query().Get("timeout"))
		}
		w.WriteHeader(http.StatusNoContent)
	case OpRemove:
		if running && r.URL.Query().Get("force") != "true" {
			reject(w, http.StatusInternalServerError, "cannot remove container "+c.ID+" as it is running - running or paused containers cannot be removed without force: container state improper")
			return
		}
		f.remove(c)
		if m := f.made[c.ID]; m != nil && r.URL.Query().Get("volumes") == "true" {
			for _, name := range m.nameless {
				f.removeVolume(name)
			}
		}
		answer(w, []any{map[string]any{"Id": c.ID, "Err": nil}})
	}
}

func (f *Fake) serveStart(w http.ResponseWriter, c *podman.Container) {
	if c.State == podman.StateRunning {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	for _, other := range f.containers {
		for _, p := range other.Ports {
			for _, mine := range c.Ports {
				if other.State == podman.StateRunning && p.HostPort == mine.HostPort && p.Protocol == mine.Protocol {
					message := fmt.Sprintf("cannot listen on the TCP port: listen tcp4 :%d: bind: "+
						"address already in use", p.HostPort)
					reject(w, http.StatusInternalServerError, message)
					return
				}
			}
		}
	}
	f.start(c)
	m := f.made[c.ID]
	switch verb := m.verb(); verb {
	case "exit":
		code, _ := strconv.Atoi(m.Command[1])
		f.end(c, code)
		w.WriteHeader(http.StatusNoContent)
		return
	case "say":
		f.speak(c.ID, m)
	}
	f.appendLog(c.ID, "stdout", "ready\n")
	if m.checked() {
		c.Health = podman.HealthStarting
	}
	w.WriteHeader(http.StatusNoContent)
}

// stop ends a container as its program does.
func (f *Fake) stop(c *podman.Container, timeout string) {
	code := 0
	if f.made[c.ID].verb() == "stubborn" {
		seconds, _ := strconv.Atoi(timeout)
		c.State = podman.StateStopping
		f.unlocked(time.Duration(seconds) * time.Second)
		code = 137
	} else if seconds, err := strconv.Atoi(timeout); err == nil && seconds == 0 {
		code = 137
	}
	f.appendLog(c.ID, "stdout", "got terminated\n")
	f.end(c, code)
}

// remove takes a container away. Call with f.mu held.
func (f *Fake) remove(c *podman.Container) {
	if c.State == podman.StateRunning {
		f.end(c, 137)
	}
	delete(f.containers, c.ID)
	f.wrote()
}

// saying is one record of a container's log.
type saying struct {
	stream string
	text   string
	at     time.Time
}

// Say makes a container that was created through the API write text to "stdout" or "stderr". Without an
// end of line the line goes on.
func (f *Fake) Say(id, stream, text string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if c := f.find(id); c != nil {
		f.appendLog(c.ID, stream, text)
	}
}

// appendLog stores the output of a container in records, as conmon does. Call with f.mu held.
func (f *Fake) appendLog(id, stream, text string) {
	const record = 8 << 10
	m := f.made[id]
	for m != nil && text != "" {
		n := min(len(text), record)
		m.said = append(m.said, saying{stream, text[:n], time.Now()})
		text = text[n:]
	}
	f.news.Broadcast()
}

// speak is what the program does when it is told to say something. Call with f.mu held.
func (f *Fake) speak(id string, m *making) {
	text := strings.Join(m.Command[1:], " ")
	f.appendLog(id, "stdout", "out "+text+"\n")
	f.appendLog(id, "stderr", "err "+text+"\n")
	f.appendLog(id, "stdout", strings.Repeat("x", 100_000)+"\n")
	f.appendLog(id, "stdout", "no end: ")
}

// wakeWith wakes who waits for news when the request's caller has gone.
func (f *Fake) wakeWith(r *http.Request) (stop func() bool) {
	return context.AfterFunc(r.Context(), func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.news.Broadcast()
	})
}

func frame(stream byte, content []byte) []byte {
	b := make([]byte, 8, 8+len(content))
	b[0] = stream
	binary.BigEndian.PutUint32(b[4:], uint32(len(content)))
	return append(b, content...)
}

func (f *Fake) serveLogs(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.find(r.PathValue("id"))
	if c == nil {
		message := fmt.Sprintf("no container with name or ID %q found: no such container", r.PathValue("id"))
		reject(w, http.StatusNotFound, message)
		return
	}
	m := cmp.Or(f.made[c.ID], &making{})
	if m.Log.Driver == "none" {
		reject(w, http.StatusInternalServerError, "this container is using the 'none' log driver, cannot read logs: "+
			"this container is not logging output")
		return
	}
	ctx := r.Context()
	defer f.wakeWith(r)()
	next := 0
	if tail, err := strconv.Atoi(q.Get("tail")); err == nil {
		next = max(0, len(m.said)-tail)
	}
	since, _ := time.Parse(time.RFC3339Nano, q.Get("since"))
	until, err := time.Parse(time.RFC3339Nano, q.Get("until"))
	layout := "2006-01-02T15:04:05.000000000Z07:00"
	if f.old() {
		layout = time.RFC3339
	}
	for {
		for ; next < len(m.said); next++ {
			s := m.said[next]
			if s.at.Before(since) || err == nil && s.at.After(until) {
				continue
			}
			stream := byte(1)
			if s.stream == "stderr" {
				stream = 2
			}
			if _, err := w.Write(frame(stream, []byte(s.at.Format(layout)+" "+s.text))); err != nil {
				return
			}
		}
		_ = http.NewResponseController(w).Flush()
		running := c.State == podman.StateRunning && f.containers[c.ID] != nil
		if q.Get("follow") != "true" || !running || ctx.Err() != nil || f.server == nil {
			return
		}
		f.news.Wait()
	}
}

// verdict is the health of c after a check, with its retries counted. Call with f.mu held.
func (f *Fake) verdict(c *podman.Container) podman.Health {
	m := cmp.Or(f.made[c.ID], &making{})
	if !f.sick[c.ID] {
		m.streak = 0
		m.output = "feeling well\n"
		return podman.HealthHealthy
	}
	m.streak++
	m.output = "feeling sick\n"
	if m.streak >= m.Health.Retries {
		return podman.HealthUnhealthy
	}
	return c.Health
}

// running is a command in a container of the fake.
type running struct {
	container string
	Cmd       []string
	Env       []string
	Tty       bool

	active bool
	code   int
	sizes  chan podman.Size
}

func (f *Fake) serveExec(op string, w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	id := r.PathValue("id")
	x := f.execs[id]
	if op != OpExec && x == nil {
		reject(w, http.StatusNotFound, "no exec session with ID "+id+" found: no such exec session")
		return
	}
	switch op {
	case OpExec:
		c := f.find(id)
		if c == nil {
			reject(w, http.StatusNotFound, fmt.Sprintf("no container with name or ID %q found: no such container", id))
			return
		}
		if c.State != podman.StateRunning {
			reject(w, http.StatusInternalServerError,
				"can only create exec sessions on running containers: container state improper")
			return
		}
		x = &running{container: c.ID, sizes: make(chan podman.Size, 8)}
		if err := json.NewDecoder(r.Body).Decode(x); err != nil {
			reject(w, http.StatusInternalServerError, "decoding request body as JSON: "+err.Error())
			return
		}
		f.serial++
		session := fmt.Sprintf("%064x", f.serial)
		f.execs[session] = x
		w.WriteHeader(http.StatusCreated)
		answer(w, map[string]any{"Id": session})
	case OpExecState:
		answer(w, map[string]any{
			"ID":          id,
			"Running":     x.active,
			"ExitCode":    x.code,
			"Pid":         0,
			"ContainerID": x.container,
		})
	case OpExecResize:
		q := r.URL.Query()
		columns, _ := strconv.Atoi(q.Get("w"))
		rows, _ := strconv.Atoi(q.Get("h"))
		select {
		case x.sizes <- podman.Size{Columns: uint16(columns), Rows: uint16(rows)}:
		default:
		}
		w.WriteHeader(http.StatusCreated)
	}
}

func (f *Fake) serveExecStart(w http.ResponseWriter, r *http.Request) {
	var how struct {
		H, W uint16
	}
	_ = json.NewDecoder(r.Body).Decode(&how)
	f.mu.Lock()
	x := f.execs[r.PathValue("id")]
	if x != nil {
		x.active = true
		for name, value := range f.environment(x) {
			x.Env = append([]string{name + "=" + value}, x.Env...)
		}
	}
	f.mu.Unlock()
	if x == nil {
		reject(w, http.StatusNotFound, "no such exec session")
		return
	}
	conn, buffer, err := w.(http.Hijacker).Hijack()
	if err != nil {
		reject(w, http.StatusInternalServerError, err.Error())
		return
	}
	defer conn.Close()
	fmt.Fprint(conn, "HTTP/1.1 101 UPGRADED\r\n"+
		"Content-Type: application/vnd.docker.raw-stream\r\n"+
		"Connection: Upgrade\r\nUpgrade: tcp\r\n\r\n")
	x.sizes <- podman.Size{Columns: how.W, Rows: how.H}
	stdout := &framer{to: conn, raw: x.Tty}
	code, isCheck := f.runCheck(x, buffer.Reader, stdout)
	if !isCheck {
		code = x.run(buffer.Reader, stdout)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	x.active = false
	x.code = code
}

// runCheck does what the health check of the container does, if that is the command. One that hangs ends
// with its caller.
func (f *Fake) runCheck(x *running, stdin io.Reader, stdout io.Writer) (code int, isCheck bool) {
	f.mu.Lock()
	m := f.made[x.container]
	sick := f.sick[x.container]
	slow := f.slow[x.container]
	f.mu.Unlock()
	if m == nil || len(m.Health.Test) < 2 || x.Cmd[len(x.Cmd)-1] != m.Health.Test[len(m.Health.Test)-1] {
		return 0, false
	}
	switch {
	case slow:
		_, _ = io.Copy(io.Discard, stdin)
	case sick:
		fmt.Fprintln(stdout, "feeling sick")
		return 1, true
	}
	fmt.Fprintln(stdout, "feeling well")
	return 0, true
}

// environment of the container that x runs in. Call with f.mu held.
func (f *Fake) environment(x *running) map[string]string {
	if m := f.made[x.container]; m != nil {
		return m.Env
	}
	return nil
}

// framer writes stdout as Podman sends it.
type framer struct {
	mu  sync.Mutex
	to  io.Writer
	raw bool
}

func (x *framer) Write(p []byte) (int, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	content := p
	if !x.raw {
		content = frame(1, p)
	}
	if _, err := x.to.Write(content); err != nil {
		return 0, err
	}
	return len(p), nil
}

// run does what the program in the image does.
func (x *running) run(stdin *bufio.Reader, stdout io.Writer) int {
	if len(x.Cmd) < 2 || x.Cmd[0] != "/app" {
		return 127
	}
	switch x.Cmd[1] {
	case "exit":
		code, _ := strconv.Atoi(x.Cmd[2])
		return code
	case "env":
		value := ""
		for _, line := range x.Env {
			if v, found := strings.CutPrefix(line, x.Cmd[2]+"="); found {
				value = v
			}
		}
		fmt.Fprintln(stdout, value)
	case "cat":
		if _, err := io.Copy(stdout, stdin); err != nil {
			return 96
		}
	case "size":
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			typed := make([]byte, 64)
			for {
				n, err := stdin.Read(typed)
				if err != nil || bytes.IndexByte(typed[:n], 4) >= 0 {
					return
				}
			}
		}()
		for {
			select {
			case s := <-x.sizes:
				fmt.Fprintln(stdout, "size", s.Columns, s.Rows)
			case <-ended:
				return 0
			}
		}
	}
	return 0
}

// volumeUse is a volume mount in a create request.
type volumeUse struct{ Name, Dest string }

// mountUse is a mount of a new container that is no volume.
type mountUse struct {
	Dest string `json:"destination"`
}
