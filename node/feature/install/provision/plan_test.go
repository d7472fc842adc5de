package provision

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

func testManifest() release.Manifest {
	return release.Manifest{Version: "v2", Time: time.Date(2026, 2, 1, 0, 0, 0, 0, time.UTC), Tarballs: map[string]release.Tarball{
		"arm64": {Digest: "sha256:64", UnpackedSize: 50 << 20}, "armv6": {Digest: "sha256:6", UnpackedSize: 50 << 20},
	}}
}

func raspberry(hostname string) *facts {
	card := volume{"/dev/mmcblk0p2", 8 << 30, true}
	return &facts{kernel: "Linux", machine: "aarch64", bits: 64, hostname: hostname, system: "Debian", systemID: "debian", systemVersion: 12,
		systemd: true, apt: true, memory: 416 << 20, podman: 4, systemDisk: card, dataDisk: card, podmanDisk: card, dataDir: "/var/lib/piccolo"}
}

func TestAssessPlansWorkOrRefusesTheBoard(t *testing.T) {
	v1, v2, v3 := program{"v1", "2026-01-01T00:00:00Z"}, program{"v2", "2026-02-01T00:00:00Z"}, program{"v3", "2026-03-01T00:00:00Z"}
	free := func(f *facts, mib int64) {
		f.systemDisk.free, f.dataDisk.free, f.podmanDisk.free = mib<<20, mib<<20, mib<<20
	}
	for _, c := range []struct {
		name          string
		change        func(*facts)
		arch, refusal string
	}{
		{"bare", func(*facts) {}, "arm64", ""},
		{"installed", func(f *facts) { f.program, f.tarball = v2, "sha256:64" }, "", ""},
		{"installed halfway", func(f *facts) { f.program = v2 }, "arm64", ""},
		{"program removed", func(f *facts) { f.tarball = "sha256:64" }, "arm64", ""},
		{"replaced by hand", func(f *facts) { f.program, f.tarball = v1, "sha256:64" }, "arm64", ""},
		{"older program", func(f *facts) { f.program, f.tarball = v1, "sha256:1" }, "arm64", ""},
		{"newer program", func(f *facts) { f.program = v3 }, "", "v2 is older"},
		{"a member is not upgraded", func(f *facts) { f.program, f.member = v1, &membership{} }, "", ""},
		{"member without program", func(f *facts) { f.member = &membership{} }, "", "does not run"},
		{"data", func(f *facts) { f.leftover = "etcd" }, "", "earlier cluster"},
		{"32 bits on 64", func(f *facts) { f.bits = 32 }, "armv6", ""},
		{"no tarball", func(f *facts) { f.machine = "x86_64" }, "", "ARCH=arm64,armv6,amd64"},
		{"unknown processor", func(f *facts) { f.machine = "riscv64" }, "", "riscv64"},
		{"no systemd", func(f *facts) { f.systemd = false }, "", "systemd"},
		{"Debian 11", func(f *facts) { f.podman, f.systemVersion = 0, 11 }, "", "older than 4.0"},
		{"Podman 3", func(f *facts) { f.podman = 3 }, "", "older than 4.0"},
		{"no apt", func(f *facts) { f.apt, f.missing = false, []string{"podman"} }, "", "no apt-get"},
		{"256 MB", func(f *facts) { f.memory = 240 << 20 }, "", "memory"},
		{"clock a little off", func(f *facts) { f.skew = time.Minute }, "arm64", ""},
		{"clock ahead", func(f *facts) { f.skew = 3 * time.Hour }, "", "3 hours ahead of"},
		{"clock in 1970", func(f *facts) { f.skew = -56 * 365 * 24 * time.Hour }, "", "56 years behind"},
		{"just enough space", func(f *facts) { free(f, 562) }, "arm64", ""},
		{"too little", func(f *facts) { free(f, 561) }, "", "not enough disk space"},
		{"too little for Podman", func(f *facts) { free(f, 800); f.missing = []string{"podman"} }, "", "needs 862MiB"},
		{"full data disk", func(f *facts) { f.dataDisk = volume{"/dev/sda1", 1 << 20, true} }, "", "/var/lib/piccolo has 1MiB free, and needs 256MiB"},
		{"read-only", func(f *facts) { f.systemDisk.writable = false }, "", "is not writable"},
	} {
		f := raspberry("pi")
		c.change(f)
		w, err := assess("pi@a", f, testManifest())
		if wantError(t, c.name, err, c.refusal); err == nil && w.arch != c.arch {
			t.Errorf("%s: tarball %q, want %q", c.name, w.arch, c.arch)
		}
	}
	m, f := testManifest(), raspberry("pi")
	m.Tarballs["armv7"], f.bits = release.Tarball{Digest: "sha256:7"}, 32
	if w, err := assess("pi@a", f, m); w.arch != "armv7" {
		t.Errorf("a 32-bit system gets %q, %v", w.arch, err)
	}
}

// listOf makes boards a, b, c… of words: "new", "off", or CLUSTER/ROLE[/ORIGIN].
func listOf(words string) (list []*candidate) {
	for i, word := range strings.Fields(words) {
		name := string(rune('a' + i))
		c := &candidate{Board: Board{Address: name}, facts: raspberry(name)}
		if parts := strings.Split(word+"/", "/"); word == "off" {
			c.facts, c.err = nil, errors.New("off")
		} else if word != "new" {
			c.facts.member, c.facts.origin = &membership{ID: name, Name: name, Cluster: parts[0], ClusterID: parts[0], Role: topology.Role(parts[1])}, parts[2]
		}
		list = append(list, c)
	}
	return list
}

func TestExistingClusterIsFoundAndForeignBoardsRefused(t *testing.T) {
	for _, c := range []struct{ boards, name, want, strangers string }{
		{"new new", "", "", ""},
		{"x/master new", "", "x", ""},
		{"x/master y/master", "", "x", "b"},
		{"x/sub x/master new", "", "x", ""},
		{"x/sub new", "", "", "a"},
		{"new x/master", "", "", "b"},
		{"new x/master/b", "", "", "b"},
		{"new x/master/a", "", "x", ""},
		{"x/master/a y/master/a y/sub/a", "", "y", "a"},
		{"off x/sub/a new", "", "x", ""},
		{"x/master new", "y", "", "a"},
		{"x/master y/master/a", "y", "y", "a"},
	} {
		list, got, strangers := listOf(c.boards), "", ""
		if m := existingCluster(list, c.name); m != nil {
			got = m.ClusterID
		}
		refuseStrangers(list, got)
		for _, b := range list {
			if b.facts != nil && b.err != nil {
				strangers += b.Address
			}
		}
		if got != c.want || strangers != c.strangers {
			t.Errorf("%+v: cluster %q, refused %q", c, got, strangers)
		}
	}
}

func TestCopiedCardIsRefused(t *testing.T) {
	list := listOf("x/master x/master")
	list[1].facts.member.ID = "a"
	refuseStrangers(list, "x")
	wantError(t, "original", list[0].err, "")
	wantError(t, "copy", list[1].err, "copy of the one in a")
}

func TestAssignedNamesAreValidAndUnique(t *testing.T) {
	list := listOf("new new new new new new new new")
	for i, hostname := range []string{"raspberrypi", "RaspberryPi.lan", "raspberrypi", "localhost", "my_pi", "hall", "attic", "Cellar"} {
		list[i].facts.hostname = hostname
	}
	list[2].Name, list[6].facts.nodeKey = "kitchen", true
	assignNames(list, []topology.Node{{Name: "hall"}, {Name: "attic"}})
	for i, want := range []string{"also used by b", "NAME=b", "", "is not a valid node name", "is not a valid node name", "node replace hall", "", ""} {
		wantError(t, list[i].Address, list[i].err, want)
	}
	if list[7].Name != "cellar" {
		t.Errorf("name %q", list[7].Name)
	}
}

// TestWhoMakesTheCluster follows a dry run, whose boards are all known.
func TestWhoMakesTheCluster(t *testing.T) {
	for _, c := range []struct {
		boards               string
		masters              int
		chosen, knowsCluster bool
		want                 string
	}{
		{"new new new", 1, false, true, "master sub sub"},
		{"new new new new", 3, false, false, "master master master sub"},
		{"off new new", 1, false, false, "refused master sub"},
		{"off new new", 1, false, true, "refused waiting waiting"},
		{"new off new", 1, false, true, "master refused sub"},
		{"off new new", 1, true, false, "refused waiting waiting"},
		{"new x/master/a new", 1, false, false, "sub master sub"},
		{"x/master new new", 2, false, false, "master master sub"},
		{"off x/sub/a new", 1, false, false, "refused sub waiting"},
	} {
		all := listOf(c.boards)
		if c.chosen {
			all[0].Role = topology.RoleMaster
		}
		r := &run{opts: Options{Masters: c.masters, KnowsClusters: c.knowsCluster, Release: &release.Set{}}}
		for _, b := range all {
			r.boards = append(r.boards, &target{candidate: b, shell: &shell{connection: &connection{}}})
		}
		if m := existingCluster(all, ""); m != nil {
			r.identity = *m
		}
		r.findMaster(all)
		r.rehearse()
		var got []string
		for _, b := range r.report(r.boards).Boards {
			if b.Failure != nil {
				got = append(got, string(b.State))
			} else {
				got = append(got, string(b.Role))
			}
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%+v: got %v, want %s", c, got, c.want)
		}
	}
}

func TestCheckRebootsOnlyIfThatFixesTheBoard(t *testing.T) {
	cgroup := readiness.Result{Check: "memory_cgroup", Severity: readiness.SeverityError, RebootNeeded: true}
	unfixed := cgroup
	unfixed.Fix = readiness.FixMemoryCgroup
	for _, c := range []struct {
		results           []readiness.Result
		mayReboot, reboot bool
		want              string
	}{
		{[]readiness.Result{{Check: "hostname", Severity: readiness.SeverityError}, {Check: "cpu_load", Severity: readiness.SeverityWarning}}, true, false, ""},
		{[]readiness.Result{cgroup}, true, true, ""},
		{[]readiness.Result{cgroup}, false, false, "memory_cgroup"},
		{[]readiness.Result{unfixed}, true, false, "memory_cgroup"},
		{[]readiness.Result{cgroup, {Check: "podman", Severity: readiness.SeverityError}}, true, false, "podman"},
	} {
		reboot, err := judgeCheck(c.results, c.mayReboot)
		if wantError(t, c.results[0].Check, err, c.want); reboot != c.reboot {
			t.Errorf("%+v: reboot %v", c, reboot)
		}
	}
}

func TestDifferencesSuggestACommand(t *testing.T) {
	n := topology.Node{Name: "a", Role: topology.RoleSub, Labels: map[string]string{"x": "1", "y": "2"}}
	got := differences(Board{Name: "b", Role: topology.RoleMaster, Labels: map[string]string{"x": "1", "z": ""}}, n)
	for _, want := range []string{"node rename a b`", "node promote a`", "node label a z=`"} {
		if !slices.ContainsFunc(got, func(w string) bool { return strings.Contains(w, want) }) {
			t.Errorf("%q is not in %q", want, got)
		}
	}
	if got := differences(Board{Labels: map[string]string{"x": "1"}}, n); got != nil {
		t.Error(got)
	}
}
