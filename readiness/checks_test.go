package readiness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shirou/gopsutil/v3/disk"
)

// one is a table row: a change to a healthy Pi Zero 2 and what one check says
// of it at the join gate.
type one struct {
	name, check   string
	change        func(*Options, *probe)
	want          Severity
	found, remedy string
}

func (tt one) run(t *testing.T) {
	t.Run(tt.check+"/"+tt.name, func(t *testing.T) {
		res := find(t, boardChecker(t, "pi-zero-2", tt.change).Run(t.Context(), GateJoin), tt.check)
		if res.Severity != tt.want || !strings.Contains(res.Found, tt.found) || !strings.Contains(res.Mend, tt.remedy) {
			t.Errorf("got %+v\nwant %s, found %q, remedy %q", res, tt.want, tt.found, tt.remedy)
		}
	})
}

func clockAt(at time.Time) func(*Options, *probe) {
	return func(_ *Options, p *probe) { p.now = func() time.Time { return at } }
}

func mastersClock(at time.Time) func(*Options, *probe) {
	return func(o *Options, _ *probe) {
		o.MasterTime = func(context.Context) (time.Time, error) { return at, nil }
	}
}

func podmanSays(version string, err error) func(*Options, *probe) {
	return func(o *Options, _ *probe) {
		o.PodmanVersion = func(context.Context) (string, error) { return version, err }
	}
}

func named(name, hostname string) func(*Options, *probe) {
	return func(o *Options, p *probe) {
		o.Name = name
		p.hostname = func() (string, error) { return hostname, nil }
	}
}

func diskOf(u disk.UsageStat) func(*Options, *probe) {
	return func(_ *Options, p *probe) {
		p.usage = func(context.Context, string) (*disk.UsageStat, error) { return &u, nil }
	}
}

func fsyncFails(err error, took ...time.Duration) func(*Options, *probe) {
	return func(_ *Options, p *probe) {
		p.fsync = func(context.Context, string) ([]time.Duration, error) { return took, err }
	}
}

// hinted is an error that knows what to try.
type hinted struct{ error }

func (hinted) Hint() string { return "run piccolo as root" }

func TestChecksReportSeverityAndRemedy(t *testing.T) {
	const e, w, fine = SeverityError, SeverityWarning, SeverityOK
	unknown := errors.New("no way")
	for _, tt := range []one{
		{"1970", "clock", clockAt(time.Unix(0, 0)), e, "1970-01-01", "set-ntp false"},
		{"2099", "clock", clockAt(time.Date(2099, 1, 1, 0, 0, 0, 0, time.UTC)), e, "72 years after", "set-ntp false"},
		{"just built", "clock", clockAt(built.Add(-time.Minute)), fine, "", ""},
		{"as the master", "clock", mastersClock(now.Add(4 * time.Minute)), fine, "within 5 min", ""},
		{"behind", "clock", mastersClock(now.Add(6 * time.Minute)), e, "6m0s behind", "set-ntp false"},
		{"ahead", "clock", mastersClock(now.Add(-6 * time.Minute)), e, "6m0s ahead of", "set-ntp false"},
		{"master silent", "clock", func(o *Options, _ *probe) {
			o.MasterTime = func(context.Context) (time.Time, error) { return time.Time{}, unknown }
		}, w, "cannot get the master's time", "master"},
		{"too old", "podman", podmanSays("3.0.1", nil), e, "older than 4.0", "Debian 12"},
		{"minimum", "podman", podmanSays("4.0.0", nil), fine, "4.0.0", ""},
		{"nonsense", "podman", podmanSays("yes", nil), e, "invalid version", "reinstall"},
		{"socket down", "podman", podmanSays("", syscall.ECONNREFUSED), e, "socket is not responding", "systemctl enable --now podman.socket"},
		{"not allowed", "podman", podmanSays("", hinted{syscall.EACCES}), e, "permission denied", "run piccolo as root"},
		{"hangs", "podman", podmanSays("", context.DeadlineExceeded), e, "service is not responding", "systemctl restart"},
		{"spaces", "hostname", named("my board", "x"), e, "invalid name", "--name"},
		{"unicode", "hostname", named("küche", "x"), e, "invalid name", "--name"},
		{"long", "hostname", named(strings.Repeat("a", 300), "x"), e, "300 bytes", "--name"},
		{"localhost", "hostname", named("", "localhost.localdomain"), e, "reserved for the local machine", "hostnamectl"},
		{"none", "hostname", named("", "(none)"), e, "invalid name", "hostnamectl"},
		{"address", "hostname", named("", "192.168.1.7"), e, "an IP address", "hostnamectl"},
		{"full name", "hostname", named("", "Attic.example.org"), fine, "attic", ""},
		{"full", "data_disk", diskOf(disk.UsageStat{Total: 14000 * MiB, Free: 3 * MiB}), e, "at least 256 MiB", "free up space"},
		{"tight", "data_disk", diskOf(disk.UsageStat{Total: 14000 * MiB, Free: 600 * MiB}), w, "600 MiB", "free up space"},
		{"tight", "podman_disk", diskOf(disk.UsageStat{Total: 14000 * MiB, Free: 500 * MiB}), e, "at least 512 MiB", "prune"},
		{"inodes", "data_disk", diskOf(disk.UsageStat{Total: 14000 * MiB, Free: 9000 * MiB, InodesTotal: 1000, InodesFree: 10}), e, "1 % of inodes", "inodes"},
		{"no inodes", "data_disk", diskOf(disk.UsageStat{Total: 14000 * MiB, Free: 9000 * MiB}), fine, "", ""},
		{"slow card", "fsync_latency", fsyncFails(nil, 10*time.Millisecond, 90*time.Millisecond, 80*time.Millisecond), w, "80ms", "A2"},
		{"full", "fsync_latency", fsyncFails(fmt.Errorf("write: %w", syscall.ENOSPC)), w, "full", "free up space"},
		{"read-only", "fsync_latency", fsyncFails(fmt.Errorf("open: %w", syscall.EROFS)), w, "read-only", "remount"},
		{"absent", "data_directory", func(o *Options, _ *probe) { o.DataDir += "/new/one" }, fine, "will be created", ""},
		{"open", "data_directory", func(o *Options, _ *probe) { os.Chmod(o.DataDir, 0o755) }, w, "0755", "chmod 0700"},
		{"a file", "data_directory", func(o *Options, _ *probe) { o.DataDir = "/proc/version" }, e, "not a directory", "--data-dir"},
		{"below a file", "data_disk", func(o *Options, _ *probe) { o.DataDir = "/proc/version/x" }, e, "not a directory", "disk"},
		{"persistent", "journal", func(*Options, *probe) {}, fine, "no volatile", ""},
		{"volatile", "journal", func(o *Options, _ *probe) {
			os.MkdirAll(filepath.Join(o.Root, "run/log/journal/0123456789abcdef0123456789abcdef/system.journal"), 0o755)
		}, w, "a reboot erases container logs", "Storage=persistent"},
		{"unsure", "time_service", func(o *Options, p *probe) { os.Remove(filepath.Join(o.Root, "proc/412/comm")) }, w, "not running", "systemd-timesyncd"},
		{"kernel says so", "time_service", func(o *Options, p *probe) {
			os.Remove(filepath.Join(o.Root, "proc/412/comm"))
			p.clockSynced = func() (bool, error) { return true, nil }
		}, fine, "synchronized", ""},
	} {
		tt.run(t)
	}
}

func TestPortsInUseAreReported(t *testing.T) {
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	udp, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer udp.Close()
	c := boardChecker(t, "pi-zero-2", func(o *Options, _ *probe) {
		o.Ports = []Port{{"api", "tcp", tcp.Addr().String()}, {"gossip", "udp", udp.LocalAddr().String()},
			{"free", "tcp", "127.0.0.1:0"}, {"elsewhere", "tcp", "192.0.2.1:0"}}
	})
	res := find(t, c.Run(t.Context(), GateJoin), "ports")
	for _, part := range []string{"api", "gossip", "in use", "is not available on this machine"} {
		if res.Severity != SeverityError || !strings.Contains(res.Found, part) {
			t.Errorf("%q is missing in %+v", part, res)
		}
	}
	if strings.Contains(res.Found, "free") || !strings.Contains(res.Mend, "ss -Hlnpu sport = :") {
		t.Errorf("result = %+v, want a port in use, with ss as the remedy", res)
	}
}

func TestMasterMustBeReachable(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	to := func(addr string) func(*Options, *probe) { return func(o *Options, _ *probe) { o.Master = addr } }
	one{"up", "master", to(addr), SeverityOK, "responded", ""}.run(t)
	l.Close()
	one{"refused", "master", to(addr), SeverityError, "refused", "nothing is listening"}.run(t)
}

// TestHungChecksTimeOut: checks that never answer end as results in time, are not started a second time meanwhile, and
// count again once they are free.
func TestHungChecksTimeOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release, calls := make(chan struct{}), atomic.Int32{}
		c := boardChecker(t, "pi-zero-2", func(o *Options, p *probe) {
			o.PodmanVersion = func(context.Context) (string, error) {
				calls.Add(1)
				<-release
				return "5.4.2", nil
			}
			p.readOnly = func(path string) (bool, error) {
				if path == o.DataDir {
					<-release
				}
				return false, nil
			}
		})
		for range 2 {
			began := time.Now()
			report := c.Run(t.Context(), GateRunning)
			if took := time.Since(began); took > maxTimeout {
				t.Errorf("the run took %s", took)
			}
			if res := find(t, report, "podman"); res.Severity != SeverityError || res.Condition != "PodmanDown" || res.Hold {
				t.Errorf("a hanging Podman is down: %+v", res)
			}
			if res := find(t, report, "data_disk"); res.Severity != SeverityWarning || res.Condition != "" || !res.Hold {
				t.Errorf("a hanging disk leaves things as they are: %+v", res)
			}
			if res := find(t, report, "podman_disk"); res.Severity != SeverityOK {
				t.Errorf("the others go on: %+v", res)
			}
		}
		if n := calls.Load(); n != 1 {
			t.Errorf("Podman was asked %d times while it hung", n)
		}
		close(release)
		synctest.Wait()
		if worst := c.Run(t.Context(), GateRunning).Worst(); worst != SeverityOK {
			t.Errorf("after the release: %s", worst)
		}
	})
}

// TestBusyBoardMayJoin: checks that are only slow do not reject a board.
func TestBusyBoardMayJoin(t *testing.T) {
	for _, tc := range []struct {
		check string
		takes time.Duration
		want  Severity
	}{{"data_disk", 3 * time.Second, SeverityOK}, {"data_disk", time.Minute, SeverityError}, {"kernel_firewall", time.Minute, SeverityWarning}} {
		synctest.Test(t, func(t *testing.T) {
			s, done := table()[slices.IndexFunc(table(), func(s spec) bool { return s.name == tc.check })], make(chan struct{})
			time.AfterFunc(tc.takes, func() { close(done) })
			s.run = func(*Checker, context.Context, Gate) finding { <-done; return ok("well") }
			if got := <-boardChecker(t, "pi-zero-2", nil).start(t.Context(), GateJoin, s); got.Severity != tc.want {
				t.Errorf("%s, after %s: %+v", tc.check, tc.takes, got)
			}
			<-done
		})
	}
}

// TestJoinWaitsForBusyPodman, but not for ever, and not where the board is refused anyway.
func TestJoinWaitsForBusyPodman(t *testing.T) {
	for name, tc := range map[string]struct {
		busy     time.Duration
		node     string
		refused  []string
		reported []string
		within   time.Duration
	}{
		"idle":          {0, "shed", nil, nil, time.Second},
		"busy":          {20 * time.Second, "shed", nil, []string{"podman"}, 21 * time.Second},
		"hung":          {time.Hour, "shed", []string{"podman"}, []string{"podman"}, joinTimeout + maxTimeout},
		"another fault": {time.Hour, "localhost", []string{"podman", "hostname"}, nil, maxTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			c := boardChecker(t, "pi-zero-2", nil)
			c.opts.Name = tc.node
			c.opts.PodmanVersion = func(ctx context.Context) (string, error) {
				select {
				case <-time.After(tc.busy - time.Since(began)):
					return "4.3.1", nil
				case <-ctx.Done():
					return "", ctx.Err()
				}
			}
			var reported, refused []string
			for _, r := range c.RunPatiently(t.Context(), GateJoin, func(checks []string) { reported = append(reported, checks...) }).Blocking() {
				refused = append(refused, r.Check)
			}
			if took := time.Since(began); !slices.Equal(refused, tc.refused) || !slices.Equal(reported, tc.reported) || took > tc.within {
				t.Errorf("%s: refused by %q, reported %q, after %s", name, refused, reported, took)
			}
		})
	}
}

func TestCanceledRunReturnsAtOnce(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if got := len(boardChecker(t, "pi-zero-2", nil).Run(ctx, GateJoin).Results); got != len(table()) {
		t.Errorf("%d results", got)
	}
}

func TestTimeWritesStopsOnCancelAndLeavesNoFiles(t *testing.T) {
	dir := t.TempDir()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, tt := range []struct {
		ctx  context.Context
		want int
	}{{t.Context(), fsyncWrites}, {ended, 1}} {
		took, err := timeWrites(tt.ctx, dir)
		if err != nil || len(took) != tt.want {
			t.Errorf("%d writes (%v), want %d", len(took), err, tt.want)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
}

func TestArchitectureCheckRecommendsMatchingBuild(t *testing.T) {
	const e, w, fine = SeverityError, SeverityWarning, SeverityOK
	for _, tt := range []struct {
		goarch, goarm string
		board         board
		want          Severity
		remedy        string
	}{
		{"amd64", "", board{"x86_64", 64, 4096}, fine, ""},
		{"arm64", "", board{"aarch64", 64, 4096}, fine, ""},
		{"arm64", "", board{"aarch64", 0, 16384}, fine, ""},
		{"arm64", "", board{"aarch64", 32, 4096}, e, "armv7"},
		{"arm64", "", board{"x86_64", 64, 4096}, e, "amd64"},
		{"arm64", "", board{"aarch64", 64, 131072}, e, "page size"},
		{"amd64", "", board{"aarch64", 64, 4096}, e, "arm64"},
		{"arm", "6", board{"armv6l", 32, 4096}, fine, ""},
		{"arm", "7", board{"armv6l", 32, 4096}, e, "armv6"},
		{"arm", "6", board{"armv7l", 32, 4096}, w, "armv7"},
		{"arm", "7", board{"armv7l", 32, 4096}, fine, ""},
		{"arm", "7", board{"armv8l", 32, 4096}, fine, ""},
		{"arm", "7", board{"aarch64", 32, 4096}, fine, ""},
		{"arm", "7", board{"aarch64", 32, 16384}, w, "kernel8.img"},
		{"arm", "7", board{"aarch64", 64, 4096}, e, "arm64"},
		{"arm", "7", board{"aarch64", 0, 4096}, w, "arm64"},
		{"arm", "", board{"x86_64", 64, 4096}, e, "amd64"},
		{"386", "", board{"x86_64", 64, 4096}, fine, ""},
		{"riscv64", "", board{"riscv64", 64, 4096}, fine, ""},
		{"loong64", "", board{"loongarch64", 64, 16384}, e, "loongarch64"},
	} {
		f := judgeArchitecture(tt.goarch, tt.goarm, tt.board)
		if f.severity != tt.want || !strings.Contains(f.remedy, tt.remedy) {
			t.Errorf("%s%s on %+v: %+v, want %s", tt.goarch, tt.goarm, tt.board, f, tt.want)
		}
	}
}

func TestNewNamesTheInvalidOption(t *testing.T) {
	for field, opts := range map[string]Options{
		"DataDir":          {DataDir: "here"},
		"PodmanRoot":       {PodmanRoot: "here"},
		"Root":             {Root: "."},
		"Ports[0].Network": {Ports: []Port{{"x", "sctp", ":1"}}},
		"Ports[0].Addr":    {Ports: []Port{{"x", "tcp", "1"}}},
		"Master":           {Master: "master"},
		"Timeout":          {Timeout: time.Minute},
	} {
		if _, err := New(opts); err == nil || !strings.Contains(err.Error(), field) {
			t.Errorf("invalid %s: New = %v, want an error that names the field", field, err)
		}
	}
}

// TestBusyBoardWithCNI: Podman reports its version in time and its network backend only later.
func TestBusyBoardWithCNI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		idle := time.Now().Add(10 * time.Second)
		c := boardChecker(t, "pi-zero-2", func(o *Options, _ *probe) {
			o.PodmanNetwork = func(ctx context.Context) (string, error) {
				select {
				case <-time.After(time.Until(idle)):
					return "cni", nil
				case <-ctx.Done():
					return "", ctx.Err()
				}
			}
		})
		if res := find(t, c.Run(t.Context(), GateJoin), "podman_network"); res.Severity != SeverityError || !strings.HasPrefix(res.Mend, "the board is busy") {
			t.Errorf("while it is busy: %+v", res)
		}
		if res := find(t, c.RunPatiently(t.Context(), GateJoin, func([]string) {}), "podman_network"); res.Severity != SeverityError || !strings.Contains(res.Found, "CNI") {
			t.Errorf("in the end: %+v", res)
		}
	})
}

// TestMemberWaitsForPodman: `piccolo check` on a member waits for a Podman that is starting.
func TestMemberWaitsForPodman(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		started := time.Now().Add(10 * time.Second)
		c := boardChecker(t, "pi-zero-2", func(o *Options, _ *probe) {
			o.PodmanVersion = func(ctx context.Context) (string, error) {
				select {
				case <-time.After(time.Until(started)):
					return "4.3.1", nil
				case <-ctx.Done():
					return "", ctx.Err()
				}
			}
		})
		var late []string
		if res := find(t, c.RunPatiently(t.Context(), GateRunning, func(checks []string) { late = checks }), "podman"); res.Severity != SeverityOK || len(late) != 1 {
			t.Errorf("%+v, after waiting for %v", res, late)
		}
	})
}

func TestSlowSensorIsNoWarning(t *testing.T) {
	i := slices.IndexFunc(table(), func(s spec) bool { return s.name == "under_voltage" })
	s := table()[i]
	if r := s.result(GateRunning, s.hung(time.Second, "the check timed out")); r.Severity != SeveritySkipped {
		t.Errorf("result of a hung check = %+v, want skipped", r)
	}
}
