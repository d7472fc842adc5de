package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/boardcmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

// bench is a fake machine with a fake daemon.
type bench struct {
	t        *testing.T
	dir      string
	in       string
	out, err bytes.Buffer
	env      map[string]string
	daemon   *fakeServer
	service  *fakeService
	booted   bool
	member   bool
	empty    bool // the machine has no node data
	// did lists the operations performed on the machine, in order.
	did  []string
	init setup.InitOptions
	join setup.JoinOptions
	// ran holds the options of the last daemon run.
	ran config.Options
	// restored holds the options of the last restore.
	restored setup.RestoreOptions
	fail     error
}

func newBench(t *testing.T) *bench {
	dir, err := os.MkdirTemp("", "pcl") // socket paths must be short
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	b := &bench{t: t, dir: dir, daemon: newFakeServer(), env: map[string]string{
		"PICCOLO_CONFIG": filepath.Join(dir, "piccolo.yaml"), "PICCOLO_RUN_DIR": filepath.Join(dir, "run"), "PICCOLO_DATA_DIR": filepath.Join(dir, "data"), "HOME": dir,
		"DOCKER_HOST": "unix://" + filepath.Join(dir, "docker.sock"),
	}}
	b.write("piccolo.yaml", "data_dir: "+b.env["PICCOLO_DATA_DIR"]+"\n")
	b.service = &fakeService{bench: b}
	return b
}

// serve starts the daemon's socket.
func (b *bench) serve() { b.daemon.listen(b.t, filepath.Join(b.dir, "run", "piccolo.sock")) }

// serveWith is like serve, but the routes of mux take precedence.
func (b *bench) serveWith(mux *http.ServeMux) {
	mux.Handle("/", b.daemon.handler())
	stop, err := serveAt(filepath.Join(b.dir, "run", "piccolo.sock"), mux)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(stop)
}

// client returns a client for the daemon's socket.
func (b *bench) client() *client.HTTP {
	conn, err := client.NewHTTP(client.HTTPOptions{Socket: filepath.Join(b.dir, "run", "piccolo.sock")})
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(conn.Close)
	return conn
}

// write creates a file in the bench's directory and returns its path.
func (b *bench) write(name, content string) string {
	path := filepath.Join(b.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
		b.t.Fatal(err)
	}
	return path
}

func (b *bench) machine() boardcmd.Machine {
	return boardcmd.Machine{
		Restore: b.restore,
		Init: func(_ context.Context, o setup.InitOptions) (setup.InitResult, error) {
			b.did, b.init = append(b.did, "init"), o
			return setup.InitResult{NodeID: "n-000000000001", Name: "board-1", Cluster: "farm", API: "10.0.0.1:7443", JoinCommand: "piccolo join 10.0.0.1:7443 --token pic1.a.b.c", AdminToken: "/d/admin.token"}, b.fail
		},
		Join: func(_ context.Context, o setup.JoinOptions) (setup.JoinResult, error) {
			b.did, b.join = append(b.did, "join"), o
			if o.Role == "" {
				o.Role = topology.RoleSub
			}
			return setup.JoinResult{NodeID: "n-000000000001", Name: "board-1", Cluster: "farm", Role: o.Role, Master: "10.0.0.1:7443", Already: b.member, Warnings: []string{"slow card"}}, b.fail
		},
		Run: func(ctx context.Context, o config.Options) error {
			b.did, b.ran = append(b.did, "run"), o
			if b.fail != nil {
				return b.fail
			}
			b.serve()
			o.Ready()
			<-ctx.Done()
			return nil
		},
		Traces: func(config.Options) (bool, error) { return !b.empty, nil },
		Reset:  func(context.Context, config.Options) error { b.did = append(b.did, "reset"); return b.fail },
		Check: func(_ context.Context, _ config.Options, c preflight.CheckOptions) (readiness.Report, []readiness.FixResult, error) {
			b.did = append(b.did, fmt.Sprintf("check %s %v", c.Master, c.Fix))
			r := readiness.Report{Gate: readiness.GateJoin, Results: []readiness.Result{
				{Check: "gossip", Severity: readiness.SeveritySkipped, Found: "not asked"},
				{Check: "memory_cgroup", Severity: readiness.SeverityError, Found: "switched off", Mend: "add cgroup_enable=memory", Fix: readiness.FixMemoryCgroup, RebootNeeded: true},
				{Check: "clock", Severity: readiness.SeverityOK, Found: "right"},
			}}
			if b.member {
				r.Gate = readiness.GateRunning
			}
			if c.Fix && c.Master == "manual" {
				return r, []readiness.FixResult{{Check: "disk_space", Outcome: readiness.OutcomeManual, Detail: "make room"}}, b.fail
			}
			if c.Fix {
				r.Results[1].Severity = readiness.SeverityWarning
				return r, []readiness.FixResult{{Check: "memory_cgroup", Outcome: readiness.OutcomeApplied, Detail: "edited cmdline.txt", RebootNeeded: true},
					{Check: "disk_space", Outcome: readiness.OutcomeManual, Detail: "make room"}}, b.fail
			}
			return r, nil, b.fail
		},
	}
}

type fakeService struct {
	*bench
	running bool
	opts    unit.Options
	failing error
}

func (s *fakeService) Running(context.Context) (bool, error) { return s.running, nil }

func (s *fakeService) Install(context.Context) error { s.did = append(s.did, "install"); return nil }

func (s *fakeService) Reload(context.Context) error { s.did = append(s.did, "reload"); return nil }

func (s *fakeService) Stop(context.Context) error { s.did = append(s.did, "stop"); return nil }

func (s *fakeService) Disable(context.Context) error { s.did = append(s.did, "disable"); return nil }

func (s *fakeService) Start(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	s.did = append(s.did, "start")
	if s.failing == nil {
		s.serve()
	}
	return s.failing
}

// do runs one command line.
func (b *bench) do(ctx context.Context, args ...string) int {
	b.out.Reset()
	b.err.Reset()
	return b.app(&b.out).run(ctx, append([]string{"piccolo"}, args...))
}

// app returns a CLI for this machine that writes its results to out.
func (b *bench) app(out io.Writer) *app {
	a := newApp(Streams{In: strings.NewReader(b.in), Out: out, Err: &b.err}, Environment{Lookup: from(b.env), Build: Build{Version: "v1", Time: "2026-11-01T00:00:00Z"}})
	a.board.Machine = b.machine()
	a.board.Booted = func() bool { return b.booted }
	a.IsRoot = func() bool { return true }
	a.board.NewUnit = func(o unit.Options) (boardcmd.Service, error) { b.service.opts = o; return b.service, nil }
	return a
}

func (b *bench) want(code int, got int, out, errs string, did ...string) {
	b.t.Helper()
	if got != code || !strings.Contains(b.out.String(), out) || !strings.Contains(b.err.String(), errs) {
		b.t.Errorf("exit %d, want %d\nstdout %q, want %q\nstderr %q, want %q", got, code, b.out.String(), out, b.err.String(), errs)
	}
	if !slices.Equal(did, b.did) {
		b.t.Errorf("done: %q, want %q", b.did, did)
	}
}

func TestInitUnderSystemdSavesFlagsAndStartsService(t *testing.T) {
	b := newBench(t)
	b.booted = true
	code := b.do(t.Context(), "init", "--advertise", "10.0.0.1:7500", "--name", "board-1", "--label", "a=b", "--log-level", "debug")
	b.want(0, code, "\npiccolo join 10.0.0.1:7443 --token pic1.a.b.c\n", "", "init", "install", "start", "reload")
	if !strings.Contains(b.out.String(), "Ready after ") || b.err.Len() > 0 {
		t.Errorf("stdout = %q, stderr = %q; want the time until ready, and an empty stderr", b.out.String(), b.err.String())
	}
	if b.init.APIPort != 7500 || b.init.Advertise.Addr().String() != "10.0.0.1" || b.init.Name != "board-1" || b.init.Labels["a"] != "b" || b.init.Version != "v1" || b.init.BuildTime.IsZero() {
		t.Errorf("init options = %+v, want those of the flags and the build", b.init)
	}
	// init saves its flags in the configuration file for the daemon.
	file, err := os.ReadFile(b.env["PICCOLO_CONFIG"])
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"api_port: 7500\n", "log_level: debug\n", "run_dir: " + b.env["PICCOLO_RUN_DIR"] + "\n"} {
		if !strings.Contains(string(file), line) {
			t.Errorf("%q is missing in the file:\n%s", line, file)
		}
	}
	if b.service.opts.DataDir != b.env["PICCOLO_DATA_DIR"] || b.service.opts.Config != b.env["PICCOLO_CONFIG"] {
		t.Errorf("service options = %+v, want the data directory and configuration file of the environment", b.service.opts)
	}
}

func TestInitPrintsTokenIfServiceFails(t *testing.T) {
	b := newBench(t)
	b.booted, b.service.failing = true, errors.New("start piccolo.service: systemd says: failed")
	code := b.do(t.Context(), "init")
	b.want(1, code, "piccolo join ", "systemd says: failed", "init", "install", "start")
	if strings.Contains(b.out.String(), "Ready") {
		t.Errorf("the output says Ready, although the service failed:\n%s", b.out.String())
	}
}

func TestInitRunsInForegroundOnRequestOrWithoutSystemd(t *testing.T) {
	for _, args := range [][]string{{"init", "--foreground", "-o", "json"}, {"init", "-o", "json"}} {
		b := newBench(t)
		b.booted = args[1] == "--foreground" // the second case has no systemd
		ctx, cancel := context.WithCancel(t.Context())
		a := newApp(Streams{In: strings.NewReader(""), Out: writerFunc(func(p []byte) { b.out.Write(p); cancel() }), Err: &b.err}, Environment{Lookup: from(b.env)})
		a.board.Machine, a.board.Booted, a.IsRoot = b.machine(), func() bool { return b.booted }, func() bool { return true }
		code := a.run(ctx, append([]string{"piccolo"}, args...))
		b.want(0, code, `"join_command": "piccolo join `, "", "init", "run")
		var answer boardcmd.InitOutput
		if err := json.Unmarshal(b.out.Bytes(), &answer); err != nil || answer.ReadySeconds <= 0 || answer.NodeID != "n-000000000001" {
			t.Errorf("want JSON with the node's ID and the time until ready; got error %v for %s", err, b.out.String())
		}
		if printed := strings.Contains(b.err.String(), "runs in this terminal because this machine does not use systemd"); printed == b.booted {
			t.Errorf("%v: stderr = %q, want the note about systemd only if there is none", args, b.err.String())
		}
	}
}

type writerFunc func([]byte)

func (f writerFunc) Write(p []byte) (int, error) { f(p); return len(p), nil }

func TestSecondNodeUnderSystemdIsRefused(t *testing.T) {
	b := newBench(t)
	b.booted, b.service.running = true, true
	code := b.do(t.Context(), "init", "--data-dir", "/elsewhere")
	b.want(4, code, "", "piccolo.service is already running a node, with its data in "+b.env["PICCOLO_DATA_DIR"])
}

func TestNodeErrorsHaveExitCodes(t *testing.T) {
	unresolved := &net.OpError{Op: "dial", Net: "tcp", Err: &net.DNSError{Err: "no such host", Name: "board1.local", IsNotFound: true}}
	for _, tc := range []struct {
		err  error
		code int
		want string
	}{
		{fmt.Errorf("make cluster: %w", datadir.ErrMember), 4, "Hint: run `piccolo status`"},
		{fmt.Errorf("run: %w", datadir.ErrLocked), 4, "another piccolo process is using"},
		{fmt.Errorf("run: %w", datadir.ErrNotMember), 3, "belongs to no cluster"},
		{fmt.Errorf("x: %w", preflight.ErrNotReady), 5, "Hint: run `piccolo check` to see all checks"},
		{fmt.Errorf("x: %w", auth.ErrTokenExpired), 6, "the token has expired"},
		{fmt.Errorf("x: %w: %w", auth.ErrBadToken, auth.ErrTokenMistyped), 2, "Error: x: checksum mismatch\nHint: copy the whole token again"},
		{fmt.Errorf("x: %w: %w", auth.ErrBadToken, auth.ErrTokenKind), 2, "Hint: run `piccolo token create` on a master to get a join token"},
		{fmt.Errorf("x: %w", fs.ErrPermission), 6, "Hint: run this as root"},
		{fmt.Errorf("x: %w", syscall.EROFS), 5, "Hint: run `piccolo check` to see how"},
		{fmt.Errorf("x: %w", context.DeadlineExceeded), 5, ""},
		{fmt.Errorf("x: %w", topology.ErrInvalid), 2, ""},
		{fmt.Errorf("x: %w", unresolved), 5, "Hint: .local names cannot be resolved here; use the IP address"},
		{&api.Error{Kind: api.KindUnavailable, Message: "ask board1.local", Hint: "is the address right?", Err: unresolved}, 5, "Error: ask board1.local\nHint: .local names"},
		{&net.DNSError{Err: "no such host", Name: "board1.lan"}, 5, "Hint: check the address"},
		{errors.New("a\x1b[2J fault"), 1, "Error: a[2J fault\n"},
	} {
		b := newBench(t)
		b.fail = tc.err
		b.want(tc.code, b.do(t.Context(), "run"), "", tc.want, "run")
	}
}

func TestInitBesideARunningDaemonNamesItsCluster(t *testing.T) {
	b := newBench(t)
	b.fail = fmt.Errorf("make cluster: %w", datadir.ErrLocked)
	b.want(4, b.do(t.Context(), "init", "--foreground"), "", "another piccolo process is using", "init")
	b.serve()
	b.did = nil
	b.want(4, b.do(t.Context(), "init", "--foreground"), "", "already belongs to a cluster: it is running as node board-1 of cluster farm", "init")
}

func TestJoinStartsTheServiceAndHidesTheToken(t *testing.T) {
	b := newBench(t)
	b.booted = true
	code := b.do(t.Context(), "join", "10.0.0.1", "--token", "pic1.x", "--role=sub", "--label", "a=1", "--label", "b=2,3=x")
	b.want(2, code, "", `label b: invalid value "2,3=x"`)
	code = b.do(t.Context(), "join", "10.0.0.1", "--token", "pic1.x", "--label", "a=1", "--label", "b=2")
	b.want(0, code, "Ready after ", "Warning: slow card", "join", "install", "start", "reload")
	if b.join.Master != "10.0.0.1" || b.join.Token != "pic1.x" || b.join.Role != "" || len(b.join.Labels) != 2 {
		t.Errorf("join options = %+v, want the given master and token, two labels and no role", b.join)
	}
	if strings.Contains(b.out.String()+b.err.String(), "pic1.x") {
		t.Error("the output reveals the token")
	}
}

func TestFailedJoinSaysNothingOfADaemon(t *testing.T) {
	b := newBench(t) // no systemd here
	b.fail = preflight.ErrNotReady
	b.want(5, b.do(t.Context(), "join", "m", "--token", "t"), "", "not ready to join", "join")
	if strings.Contains(b.err.String(), "in this terminal") {
		t.Errorf("a failed join announces a daemon:\n%s", b.err.String())
	}
}

func TestWhereTheTokenComesFrom(t *testing.T) {
	b := newBench(t)
	b.booted, b.member, b.service.running = true, true, true
	b.serve()
	file := b.write("token", "  from.file\n")
	b.in = "from.stdin\n"
	for _, tc := range []struct {
		env, want string
		args      []string
	}{
		{"", "a", []string{"--token", "a"}},
		{"env", "a", []string{"--token", "a"}},
		{"env", "env", nil},
		{"env", "from.file", []string{"--token-file", file}},
		{"env", "from.stdin", []string{"--token-file", "-"}},
	} {
		b.env["PICCOLO_TOKEN"] = tc.env
		if code := b.do(t.Context(), append([]string{"join", "m"}, tc.args...)...); code != 0 || b.join.Token != tc.want {
			t.Errorf("%+v: exit %d, token %q: %s", tc, code, b.join.Token, b.err.String())
		}
	}
}

func TestCheckPrintsVerdictAndFixes(t *testing.T) {
	b := newBench(t)
	b.want(5, b.do(t.Context(), "check", "--master", "10.0.0.1"), "memory_cgroup: add cgroup_enable=memory (then reboot)", "", "check 10.0.0.1 false")
	if !strings.Contains(b.out.String(), "cannot join yet") || !strings.Contains(b.out.String(), "--fix` to apply the safe fixes") {
		t.Errorf("output = %q, want the verdict and the hint about --fix", b.out.String())
	}
	b.did = nil
	b.want(0, b.do(t.Context(), "check", "--fix"), "Fix memory_cgroup: applied: edited cmdline.txt (takes effect after a reboot)", "", "check  true")
	if strings.Contains(b.out.String(), "make room") {
		t.Errorf("what is no fix is listed as one: %s", b.out.String())
	}
	b.did = nil
	b.want(5, b.do(t.Context(), "check", "-o", "json"), `"ready": false`, "", "check  false")
	b.did = nil
	b.want(5, b.do(t.Context(), "check", "--fix", "--master", "manual"), "None of these problems can be fixed automatically.", "", "check manual true")
	if !strings.Contains(b.out.String(), "gossip          skipped") {
		t.Errorf("output = %q, want the gossip check skipped", b.out.String())
	}
	b.did, b.member = nil, true
	b.want(5, b.do(t.Context(), "check"), "This node is NotReady until the errors are fixed.", "", "check  false")
	b.did = nil
	b.want(0, b.do(t.Context(), "check", "--fix"), "This node can keep running, but review the warnings.", "", "check  true")
}

func TestNotReadyInTimeSaysWhy(t *testing.T) {
	b := newBench(t)
	b.daemon.status = topology.StatusInitializing
	b.serve()
	a := newApp(Streams{Out: &b.out, Err: &b.err}, Environment{Lookup: from(b.env)})
	s, err := settings.Resolve(from(nil), from(b.env))
	if err != nil {
		t.Fatal(err)
	}
	a.Settings = s
	err = a.board.WaitReady(t.Context(), "n-000000000001", 300_000_000)
	if err == nil || kit.Classify(err).Kind.Codes().Exit != 5 || !strings.Contains(err.Error(), "status is Initializing") {
		t.Errorf("WaitReady = %v, want exit code 5 and the status Initializing", err)
	}

	// A sub whose Ready status is only cached.
	b = newBench(t)
	b.daemon.stale = true
	b.serve()
	if s, err = settings.Resolve(from(nil), from(b.env)); err != nil {
		t.Fatal(err)
	}
	a.Settings = s
	err = a.board.WaitReady(t.Context(), "n-000000000001", 300_000_000)
	if err == nil || kit.Classify(err).Kind.Codes().Exit != 5 || !strings.Contains(err.Error(), "mode is Offline: no master answers") {
		t.Errorf("WaitReady = %v, want exit code 5 and the reason for being offline", err)
	}
}
