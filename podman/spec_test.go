package podman

import (
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestSignalParsesNamesAndNumbers(t *testing.T) {
	for text, want := range map[string]syscall.Signal{
		"SIGTERM": 15, "term": 15, "SigInt": 2, "9": 9, "SIGRTMIN": 34, "RTMIN+3": 37, "SIGRTMAX-1": 63, "SIGRTMAX": 64, "64": 64,
	} {
		if got, ok := signal(text); !ok || got != want {
			t.Errorf("%s is %d, %t, want %d", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "0", "65", "-1", "SIG", "SIGNONSENSE", "RTMIN-1", "SIGRTMAX+1", "SIGRTMIN+x"} {
		if got, ok := signal(text); ok {
			t.Errorf("%q is a signal: %d", text, got)
		}
	}
}

func TestSizeOfParsesPositiveSizesWithUnits(t *testing.T) {
	for text, want := range map[string]int64{"512": 512, "10k": 10 << 10, "10M": 10 << 20, "1.5g": 3 << 29, "10mb": 10 << 20, "1GiB": 1 << 30, "7b": 7} {
		if got, ok := sizeOf(text); !ok || got != want {
			t.Errorf("%s is %d, %t, want %d", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "-1", "0", "ten", "10x", "10kk", "m", "1e300"} {
		if got, ok := sizeOf(text); ok {
			t.Errorf("%q is a size: %d", text, got)
		}
	}
}

// Every field that cannot be is refused before Podman is asked, and the error names it.
func TestBadSpecNamesTheField(t *testing.T) {
	for field, change := range map[string]func(*Spec){
		"Name":        func(s *Spec) { s.Name = "" },
		"NetworkMode": func(s *Spec) { s.NetworkMode = "bridge" },
		"NetworkMode:": func(s *Spec) {
			s.NetworkMode, s.Ports = NetworkHost, []Port{{HostPort: 80, ContainerPort: 80}}
		},
		"Networks: n":  func(s *Spec) { s.Networks = []NetworkUse{{Name: "n", IPv4: "10.0.0"}} },
		"Networks: m":  func(s *Spec) { s.Networks = []NetworkUse{{Name: "m", MAC: "02:zz"}} },
		"Expose":       func(s *Spec) { s.Expose = []string{"90-80"} },
		"DNS":          func(s *Spec) { s.DNS = []string{"dns.example"} },
		"Mounts: the":  func(s *Spec) { s.Mounts = []Mount{{Type: MountTmpfs, Target: "tmp"}} },
		"Mounts: /b":   func(s *Spec) { s.Mounts = []Mount{{Type: MountBind, Source: "b", Target: "/b"}} },
		"Mounts: /x":   func(s *Spec) { s.Mounts = []Mount{{Type: "npipe", Target: "/x"}} },
		"Devices":      func(s *Spec) { s.Devices = []Device{{Source: "/dev/null", Target: "/dev/a:b"}} },
		"Devices: /d":  func(s *Spec) { s.Devices = []Device{{Source: "/dev/null", Permissions: "rx"}} },
		"SecurityOpt":  func(s *Spec) { s.SecurityOpt = []string{"systempaths=unconfined"} },
		"SecurityOpt:": func(s *Spec) { s.SecurityOpt = []string{"seccomp"} },
		"LogDriver":    func(s *Spec) { s.LogDriver = "syslog" },
		"LogOptions":   func(s *Spec) { s.LogOptions = map[string]string{"max-size": "big"} },
		"tag requires": func(s *Spec) { s.LogOptions = map[string]string{"tag": "x"} },
		"StopSignal":   func(s *Spec) { s.StopSignal = "SIGNAL" },
	} {
		s := Spec{Name: "a", Image: "b"}
		change(&s)
		if _, err := s.generator(); !errors.Is(err, ErrBadSpec) || !strings.Contains(err.Error(), field) {
			t.Errorf("%s: %v, want ErrBadSpec that names it", field, err)
		}
	}
}

func TestGeneratorLeavesPodmansDefaults(t *testing.T) {
	g, err := Spec{Name: "a", Image: "b"}.generator()
	ok(t, err)
	want := newCreateRequest("b")
	want.RawImageName, want.Name, want.RestartPolicy = "b", "a", "no"
	want.NetNS.NSMode, want.CapAdd = "bridge", []string{"NET_RAW"}
	ok(t, Spec{}.likeDocker(want))
	if !reflect.DeepEqual(g, want) {
		t.Errorf("an empty spec asks for\n%+v, want\n%+v", g, want)
	}
}

// TestLogFilesAreBounded: a log file without a configured limit does not fill the card.
func TestLogFilesAreBounded(t *testing.T) {
	for _, c := range []struct {
		driver, size string
		want         int64
	}{
		{"json-file", "", 10 << 20}, {"k8s-file", "", 10 << 20}, {"json-file", "50m", 50 << 20}, {"journald", "", 0},
	} {
		s := Spec{Name: "a", Image: "b", LogDriver: c.driver}
		if c.size != "" {
			s.LogOptions = map[string]string{"max-size": c.size}
		}
		g, err := s.generator()
		if err != nil || g.LogConfiguration.Size != c.want {
			t.Errorf("%s with max-size %q: %+v, %v, want %d", c.driver, c.size, g.LogConfiguration, err, c.want)
		}
	}
}

// TestNetRawIsGrantedByDefault: a container has it as with Docker, unless the spec settles that itself.
func TestNetRawIsGrantedByDefault(t *testing.T) {
	for _, c := range []struct {
		spec Spec
		want string
	}{
		{Spec{}, "NET_RAW"},
		{Spec{CapAdd: []string{"NET_ADMIN"}, CapDrop: []string{"CHOWN"}}, "NET_ADMIN NET_RAW"},
		{Spec{CapAdd: []string{"cap_net_raw"}}, "cap_net_raw"},
		{Spec{CapAdd: []string{"all"}}, "all"},
		{Spec{CapDrop: []string{"net_raw"}}, ""},
		{Spec{CapAdd: []string{"CHOWN"}, CapDrop: []string{"ALL"}}, "CHOWN"},
		{Spec{Privileged: true}, ""},
	} {
		c.spec.Name, c.spec.Image = "a", "b"
		g, err := c.spec.generator()
		if err != nil || strings.Join(g.CapAdd, " ") != c.want {
			t.Errorf("with %q and without %q, privileged %t, it gets %q, want %q; %v", c.spec.CapAdd, c.spec.CapDrop, c.spec.Privileged, g.CapAdd, c.want, err)
		}
	}
	shared := append(make([]string, 0, 2), "CHOWN")
	if (Spec{CapAdd: shared}).capabilities(); shared[:2][1] != "" {
		t.Error("the caller's list was written to")
	}
}

// TestUnlimitedPIDsAreExplicit: Podman limits the number of processes unless it is asked not to.
func TestUnlimitedPIDsAreExplicit(t *testing.T) {
	for n, want := range map[int64]int64{-1: 0, 50: 50} {
		g, err := Spec{Name: "a", Image: "b", Limits: Limits{PIDs: n}}.generator()
		if err != nil || g.ResourceLimits == nil || g.ResourceLimits.Pids == nil || g.ResourceLimits.Pids.Limit == nil || *g.ResourceLimits.Pids.Limit != want {
			t.Errorf("limits for PIDs %d = %+v, %v, want a limit of %d", n, g.ResourceLimits, err, want)
		}
	}
}

func TestExposedPortsAndSecurityOptionsAreParsed(t *testing.T) {
	ports, err := exposed([]string{"80", "80/udp", "3000-3001/tcp"})
	if err != nil || !reflect.DeepEqual(ports, map[uint16]string{80: "tcp,udp", 3000: "tcp", 3001: "tcp"}) {
		t.Errorf("exposed are %v, %v", ports, err)
	}
	var g createRequest
	for _, line := range []string{"label:disable", "label=type:x", "seccomp=/a:b.json", "unmask=/proc/a:/proc/b", "no-new-privileges:false", "apparmor:unconfined"} {
		if err := securityOption(&g, line); err != nil {
			t.Error(err)
		}
	}
	if !reflect.DeepEqual(g.SelinuxOpts, []string{"disable", "type:x"}) || g.SeccompProfilePath != "/a:b.json" || len(g.Unmask) != 2 ||
		g.NoNewPrivileges == nil || *g.NoNewPrivileges || g.ApparmorProfile != "unconfined" {
		t.Errorf("security options are %+v", g)
	}
}

func TestHealthCheckOverTheImages(t *testing.T) {
	image := &HealthCheck{Test: []string{"CMD", "a"}, Timeout: time.Second, Retries: 5, StartPeriod: time.Minute}
	got := HealthCheck{Timeout: 2 * time.Second}.over(image)
	if got.Timeout != 2*time.Second || got.Retries != 5 || got.StartPeriod != time.Minute || image.Timeout != time.Second {
		t.Errorf("the image's check with another timeout is %+v", got)
	}
}

func TestPullErrorsAreClassified(t *testing.T) {
	for text, want := range map[string]error{
		`reading manifest 9 in docker.io/library/redis: manifest unknown`:                                                                   ErrImageNotFound,
		`reading manifest latest in docker.io/nobody/x: errors: denied: requested access to the resource is denied`:                         ErrUnauthorized,
		`unable to retrieve auth token: invalid username/password: unauthorized: incorrect username or password`:                            ErrUnauthorized,
		`pinging container registry docker.io: Get "https://registry-1.docker.io/v2/": dial tcp: lookup registry-1.docker.io: no such host`: ErrNoRegistry,
		`Get "https://x/v2/": dial tcp 10.0.0.1:443: connect: network is unreachable`:                                                       ErrNoRegistry,
		`Get "https://x/v2/": tls: failed to verify certificate: x509: certificate signed by unknown authority`:                             ErrBadTLS,
		`Get "https://x/v2/": http: server gave HTTP response to HTTPS client`:                                                              ErrBadTLS,
		`writing blob: storing blob to file "/var/tmp/x": write /var/tmp/x: no space left on device`:                                        ErrNoSpace,
		`no image found in manifest list for architecture arm, variant "v6", OS linux`:                                                      ErrWrongPlatform,
		`short-name "web" did not resolve to an alias and no unqualified-search registries are defined`:                                     errShortName,
		`reading manifest 1 in docker.io/library/nginx: toomanyrequests: You have reached your unauthenticated pull rate limit.`:            ErrPullLimit,
		`something new`: ErrRejected,
	} {
		err, wantText := pullFailure(pullMeaning(text), text), text
		if want == ErrNoRegistry { // once which registry, and why
			wantText = want.Error() + ": " + text[strings.Index(text, "dial "):]
		}
		if !errors.Is(err, want) || !strings.Contains(err.Error(), wantText) {
			t.Errorf("%s: %v, want %v", text, err, want)
		}
	}
}

func TestRejectionsAreClassifiedByText(t *testing.T) {
	for body, want := range map[string]error{
		`{"message":"a","cause":"no such network: network not found"}`:                                                                        ErrNetworkNotFound,
		`{"message":"write x: no space left on device"}`:                                                                                      ErrNoSpace,
		`{"message":"listen tcp4 :80: bind: address already in use"}`:                                                                         ErrPortInUse,
		`{"message":"cannot listen on the UDP port: listen udp4 10.0.0.5:53: bind: cannot assign requested address"}`:                         ErrNoAddress,
		`{"message":"the container name \"a\" is already in use by b. that name is already in use"}`:                                          ErrConflict,
		`cannot remove container b as it is running - running or paused containers cannot be removed without force: container state improper`: ErrConflict,
		// Podman 4.3 and 5.4 of a container that was made just before a power cut.
		`{"cause":"no such file or directory","message":"mounting storage for container 80b4: creating overlay mount to /var/lib/containers/storage/overlay/08a5/merged, mount_data=\"lowerdir=/var/lib/containers/storage/overlay/08a5/empty\": no such file or directory"}`: ErrContainerDamaged,
		`{"message":"unable to determine if \"/var/lib/containers/storage/overlay-containers/ff18/userdata/shm\" is mounted: lstat /var/lib/containers/storage/overlay-containers/ff18: no such file or directory"}`:                                                          ErrContainerDamaged,
		`{"message":"mounting storage for container 80b4: creating overlay mount to /a/merged: no space left on device"}`:                                                                                                                                                     ErrNoSpace,
		`something new`: ErrRejected,
	} {
		err := request{}.rejection(500, []byte(body))
		if !errors.Is(err, want) || errors.Is(err, ErrDown) {
			t.Errorf("%s: %v, want %v", body, err, want)
		}
	}
	if err := (request{}).rejection(500, []byte("network not found")); !strings.Contains(err.Error(), "try: podman network create NAME") {
		t.Errorf("a missing network: %v", err)
	}
	if err := (request{missing: ErrImageNotFound}).rejection(404, []byte("gone")); !errors.Is(err, ErrImageNotFound) || !errors.Is(err, ErrNotFound) || errors.Is(err, ErrRejected) {
		t.Errorf("error for a 404 = %v, want ErrImageNotFound and ErrNotFound, but not ErrRejected", err)
	}
}

func TestPlatformsParseAndRunOnlyCompatibleImages(t *testing.T) {
	v6, v7 := Platform{"linux", "arm", "v6"}, Platform{"linux", "arm", "v7"}
	if !v7.Runs(v6) || v6.Runs(v7) || !v6.Runs(Platform{"linux", "arm", ""}) || !v6.Runs(Platform{}) || v6.Runs(Platform{"linux", "arm64", ""}) ||
		v7.Runs(Platform{"windows", "arm", "v7"}) {
		t.Error("what runs where is wrong")
	}
	for _, text := range []string{"linux/arm/v7", "linux/amd64"} {
		if p, err := ParsePlatform(text); err != nil || p.String() != text {
			t.Errorf("%s is %v, %v", text, p, err)
		}
	}
	for _, text := range []string{"", "linux", "linux/", "a/b/c/d"} {
		if p, err := ParsePlatform(text); err == nil {
			t.Errorf("%q is the platform %v", text, p)
		}
	}
}

// TestMissingTimeZoneFileIsSkipped: a container does without a file of the time zone that its board does not have.
func TestMissingTimeZoneFileIsSkipped(t *testing.T) {
	dir := t.TempDir()
	there, missing := filepath.Join(dir, "localtime"), filepath.Join(dir, "timezone")
	ok(t, os.WriteFile(there, []byte("x"), 0o644))
	mounts := []Mount{
		{Type: MountBind, Source: missing, Target: "/etc/timezone", CreatePath: true}, {Type: MountBind, Source: there, Target: "/etc/localtime"},
		{Type: MountBind, Source: filepath.Join(dir, "data"), Target: "/data", CreatePath: true}, {Type: MountVolume, Source: "v", Target: "/v"},
	}
	if got := withoutMissing(mounts, there, missing); !reflect.DeepEqual(got, mounts[1:]) || mounts[0].Source != missing {
		t.Errorf("mounted are %+v", got)
	}
}

// TestProvideDirCreatesOnlyMissing: new directories are readable by all users, and existing ones are unchanged.
func TestProvideDirCreatesOnlyMissing(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o077))
	dir := filepath.Join(t.TempDir(), "a", "b")
	file := filepath.Join(t.TempDir(), "file")
	ok(t, os.WriteFile(file, []byte("x"), 0o600))
	for path, mode := range map[string]os.FileMode{dir: os.ModeDir | 0o755, file: 0o600} {
		ok(t, provideDir(path))
		if info, err := os.Stat(path); err != nil || info.Mode() != mode {
			t.Errorf("mode of %s = %v, %v, want %v", path, info.Mode(), err, mode)
		}
	}
	if err := provideDir(filepath.Join(file, "below")); err == nil {
		t.Error("a directory was made below a file")
	}
}
