//go:build lab && long

package system

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

const (
	trialFile = "/var/lib/piccolo-upgrade/trial.json"
	// slowGate holds a board in its trial until a test has done something to it.
	slowGate = " --watch 10m --timeout 90s"
)

// installedFiles is a checksum of all that a release installs on a board.
func installedFiles(b *lab.Board) string {
	return b.Exec("sh", "-c", "find /usr/local/bin /usr/local/share /etc/systemd/system/piccolo.service -type f | sort | xargs sha256sum | sha256sum")
}

// phase waits until a board's trial of a version is in a phase.
func (f *fleet) phase(b *lab.Board, version string, want upgrade.Phase) (t upgrade.Trial) {
	f.t.Helper()
	path := onBoard(b, trialFile)
	f.Eventually(upgradeTime, fmt.Sprintf("the trial of %s on %s is %s", version, b.Name, want), func() error {
		text, err := os.ReadFile(path)
		if err == nil {
			err = json.Unmarshal(text, &t)
		}
		if err == nil && (t.Version != version || t.Phase != want) {
			err = fmt.Errorf("it is %s", text)
		}
		return err
	})
	return t
}

// stoppedAt waits until the upgrade has stopped at a board for a reason.
func (f *fleet) stoppedAt(through, b *lab.Board, reason string) {
	f.t.Helper()
	if u := f.upgradeIs(through, upgradeplan.UpgradeStopped); !strings.HasPrefix(u.Message, b.Name+": ") || !strings.Contains(u.Message, reason) {
		f.t.Errorf("it has stopped at %q, not at %s for %q", u.Message, b.Name, reason)
	}
}

// A sub and the only master roll back from each kind of bad program, while containers keep running.
func TestBadUpgradeRollsBack(t *testing.T) {
	program := nextProgram(t)
	t.Parallel()
	f := startFleet(t, 2, 1)
	master, sub := f.Board(1), f.Board(2)
	service := master.Exec("cat", "/etc/systemd/system/piccolo.service")
	for n, c := range []struct {
		name, reason string
		release      releasetest.Options
	}{
		{"exits", "the new binary exited", script("", "exit 1")},
		{"refuses the data", "the new binary exited", script("", "exit 3")},
		{"is no program", "the new binary exited", releasetest.Options{Files: map[string][]byte{"piccolo": {0x7f, 'E', 'L', 'F'}}}},
		{"hangs", "the new binary is not responding", script("", "trap '' TERM; exec sleep 600")},
		{"eats memory", "the service's memory limit", script("", "exec dd if=/dev/zero of=/dev/null bs=400M count=2000")},
		{"is another version", "reports version " + nextVersion, releasetest.Options{Program: program}},
		{"never attaches", "the new binary cannot reach a master", releasetest.Options{Version: nextVersion, Program: program, Files: map[string][]byte{
			"piccolo.service": []byte(strings.Replace(service, "[Service]", "[Service]\nPrivateNetwork=yes", 1)),
		}}},
		{"does not install", "installation failed: no room", releasetest.Options{Files: map[string][]byte{"install.sh": []byte("rm /usr/local/bin/piccolo; echo no room; exit 1")}}},
	} {
		if c.release.Version == "" {
			c.release.Version = fmt.Sprintf("v98.0.%d", n)
		}
		dir := f.put(master, c.release)
		for _, b := range []*lab.Board{sub, master} {
			if b == master && c.name == "never attaches" { // the only master needs no network
				continue
			}
			t.Run(c.name+" on "+b.Name, func(t *testing.T) {
				f := f.with(t)
				files, containers, except := installedFiles(b), f.running(b), ""
				if b == master {
					except = " --except " + sub.Name
				}
				rolledBack := "stopped at " + b.Name + ": .*" + c.reason + ".*rolled back to " + regexp.QuoteMeta(f.version)
				f.piccolo(master, fails(1, rolledBack), "upgrade "+dir+" --watch 3s --timeout 15s"+except)
				f.run(f.version, master, sub)
				f.states(ready, isReady, master, sub)
				if installedFiles(b) != files {
					t.Error("the installed files are not those from before")
				}
				if c.name != "hangs" { // a board that is away for longer than 30 s has its replica started elsewhere
					f.same(containers, f.running(b))
				}
			})
		}
	}
}

// A problem with a release or a board is reported before any board changes.
func TestUpgradeRefusals(t *testing.T) {
	t.Parallel()
	f := startFleet(t, 2, 1)
	master, sub := f.Board(1), f.Board(2)
	try := func(want expectation, version string, edit func(*releasetest.Options)) {
		t.Helper()
		o := script(version, "exit 1")
		edit(&o)
		f.piccolo(master, want, "upgrade "+f.put(master, o))
	}
	try(fails(4, "untrusted key", "piccolo upgrade trust"), "v98.0.1", func(o *releasetest.Options) { o.Key = releasetest.NewKey(t) })
	try(fails(4, "is older than"), "v0.0.1", func(o *releasetest.Options) { o.Time = time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC) })
	try(fails(4, "no tarball for "+release.OwnArch()), "v98.0.2", func(o *releasetest.Options) { o.Arches = []string{"armv6"} })
	try(fails(4, "too old to be upgraded to v98.0.3 directly"), "v98.0.3", func(o *releasetest.Options) {
		o.Edit = func(m *release.Manifest) { m.Format, m.OldestFormat = 9, 8 }
	})
	try(fails(1, "is earlier than the release's build time"), "v98.0.4", func(o *releasetest.Options) { o.Time = time.Now().AddDate(1, 0, 0) })
	dir := f.put(master, script("v98.0.5", "exit 1"))
	master.Exec("sh", "-c", "sed -i s/v98.0.5/v98.0.6/ "+dir+"/RELEASE.json")
	f.piccolo(master, fails(2, "changed after it was signed"), "upgrade "+dir)
	dir = f.put(master, script("v98.0.7", "exit 1"))
	master.Exec("sh", "-c", "truncate -s 1000 "+dir+"/*.tar.gz")
	f.piccolo(master, fails(2, "is truncated"), "upgrade "+dir)
	const fill = `fallocate -l $(( $(df -k --output=avail $1 | tail -1) - $2 ))K $1/filler`
	sub.Exec("sh", "-c", fill, "sh", dataDir, "200000")
	try(fails(1, "stopped at board2: not enough disk space for the tarball"), "v98.0.9", func(*releasetest.Options) {})
	sub.Exec("sh", "-c", fill, "sh", "/var/lib", "20000")
	try(fails(1, "stopped at board2: .* MiB free, and the upgrade needs"), "v98.0.8", func(*releasetest.Options) {})
	f.piccolo(sub, fails(5, "master"), "upgrade status")
	f.piccolo(master, ok(), "upgrade distrust "+release.KeyID(f.key.Public))
	f.piccolo(master, fails(4, "is not trusted"), "upgrade resume")
	for _, b := range f.Boards() {
		if _, err := os.Stat(onBoard(b, trialFile)); err == nil {
			t.Errorf("%s has begun a trial", b.Name)
		}
	}
}

// After a power cut in any phase, the board returns with the old program intact.
func TestUpgradeUnderPowerCuts(t *testing.T) {
	program := nextProgram(t)
	t.Parallel()
	f := startFleet(t, 2, 1)
	master, sub := f.Board(1), f.Board(2)
	good := f.put(master, releasetest.Options{Version: nextVersion, Program: program})
	half := f.put(master, releasetest.Options{Version: "v98.0.0", Files: map[string][]byte{
		"install.sh": []byte("cd /usr/local/bin; : >piccolo.new; mv piccolo.new piccolo; rm /etc/systemd/system/piccolo.service; sync; touch /run/half; sleep 150"),
	}})
	const lostPower = "lost power or rebooted"
	for _, c := range []struct {
		name, release, reason string
		prepare, reach        func(*fleet, *lab.Board)
	}{
		{"begun", good, lostPower, func(_ *fleet, b *lab.Board) {
			b.Exec("sh", "-c", `d=/run/systemd/system/piccolo-upgrade.service.d; mkdir -p $d; printf '[Service]\nExecStartPre=/bin/sleep 80\n' >$d/hold.conf`)
		}, func(f *fleet, b *lab.Board) { f.phase(b, nextVersion, upgrade.Begun) }},
		{"half installed", half, lostPower, nil, func(f *fleet, b *lab.Board) {
			f.Eventually(upgradeTime, "install.sh is half through", func() error { _, err := os.Stat(onBoard(b, "/run/half")); return err })
		}},
		{"watched", good, lostPower, nil, func(f *fleet, b *lab.Board) { f.run(nextVersion, b) }},
		{"going back", good, "the new binary ", nil, func(f *fleet, b *lab.Board) {
			f.run(nextVersion, b)
			// A file that cannot be replaced holds the watcher between the first file and the last.
			b.Exec("sh", "-c", "cd /etc/systemd/system; cp piccolo.service x; mv x piccolo.service; mount --bind piccolo.service piccolo.service; sync")
			b.Kill(lab.Piccolo)
			f.phase(b, nextVersion, upgrade.Reverting)
		}},
	} {
		for _, b := range []*lab.Board{sub, master} {
			t.Run(c.name+" on "+b.Name, func(t *testing.T) {
				f, files, except := f.with(t), installedFiles(b), ""
				if b == master {
					except = " --except " + sub.Name
				}
				if c.prepare != nil {
					c.prepare(f, b)
				}
				f.piccolo(master, ok(), "upgrade --detach "+c.release+slowGate+except)
				c.reach(f, b)
				b.PowerCut()
				b.Start()
				f.stoppedAt(master, b, c.reason)
				f.run(f.version, master, sub)
				f.states(ready, isReady, master, sub)
				if installedFiles(b) != files {
					t.Error("the installed files are not those from before")
				}
			})
		}
	}
	t.Run("before its turn, and after it", func(t *testing.T) {
		f := f.with(t)
		f.piccolo(master, ok(), "upgrade --detach "+good+" --watch 15s")
		f.piccolo(master, ok("is paused"), "upgrade pause")
		master.PowerCut()
		master.Start()
		f.upgradeIs(master, upgradeplan.UpgradePaused)
		f.piccolo(master, ok("is done: 2 of 2"), "upgrade resume")
		for _, b := range f.Boards() {
			b.PowerCut()
			b.Start()
		}
		f.run(nextVersion, master, sub)
		f.piccolo(master, ok("The rollback from "+nextVersion+" is done: 2 of 2"), "upgrade back")
		f.run(f.version, master, sub)
	})
}

// Another master continues the upgrade, and no upgrade begins while a master is missing.
func TestUpgradeSurvivesLostLeader(t *testing.T) {
	program := nextProgram(t)
	t.Parallel()
	f := startFleet(t, 4, 3)
	sub := f.Board(4)
	f.deploy("name: meter\nservices:\n  read:\n    image: localhost/worker:1\n    x-piccolo: {exclusive: true}\n    deploy: {placement: {constraints: [node.hostname==board4]}}\n", ok())
	leader := f.leader()
	other := f.Board((slices.Index(f.Boards(), leader)+1)%3 + 1)
	dir := f.put(other, releasetest.Options{Version: nextVersion, Program: program})
	f.piccolo(other, ok(`board4 +sub .* meter/read-1\n(.*\n){2}`+leader.Name+` +master`), "upgrade --detach "+dir+" --watch 10s")
	f.phase(sub, nextVersion, upgrade.Trying)
	leader.PowerCut()
	f.shows(other, "upgrade status", `board4 +sub .* Done`, "waiting for master "+leader.Name)
	for _, b := range f.Boards()[:3] {
		if b != leader {
			f.run(f.version, b)
		}
	}
	leader.Start()
	u := f.upgradeIs(other, upgradeplan.UpgradeDone)
	f.run(nextVersion, f.Boards()...)
	slices.SortFunc(u.Steps, func(a, b upgradeplan.UpgradeStep) int { return a.StartedAt.Compare(b.StartedAt) })
	for n, s := range u.Steps {
		if n > 0 && s.StartedAt.Before(u.Steps[n-1].EndedAt) {
			t.Errorf("%s began before %s was through", s.Name, u.Steps[n-1].Name)
		}
		if s.Role != topology.RoleMaster {
			continue
		}
		b := f.Boards()[slices.IndexFunc(f.Boards(), func(b *lab.Board) bool { return b.Name == s.Name })]
		backups, err := f.api(b).Backups(t.Context())
		if err != nil || !slices.ContainsFunc(backups.Value.Snapshots, func(x backuprecord.Snapshot) bool { return !x.Time.Before(s.StartedAt.Truncate(time.Second)) }) {
			t.Errorf("%s has no snapshot since %v: %+v, %v", s.Name, s.StartedAt, backups.Value.Snapshots, err)
		}
	}
}

// TestUpgradeCosts upgrades three boards and ten with the default gate, and logs the duration and disk writes. No
// request may fail, and no container restart.
func TestUpgradeCosts(t *testing.T) {
	program := nextProgram(t)
	for _, boards := range []int{3, 10} {
		t.Run(fmt.Sprint(boards, " boards"), func(t *testing.T) {
			f := startFleet(t, boards, 3)
			dir := f.put(f.Board(1), releasetest.Options{Version: nextVersion, Program: program})
			before, written, stop := f.running(f.Boards()...), f.written(), f.load()
			f.piccolo(f.Board(1), ok(), "upgrade --detach "+dir)
			u := f.upgradeIs(f.Board(1), upgradeplan.UpgradeDone)
			requests, failures := stop()
			if len(failures) > 0 {
				t.Errorf("%d requests failed: %q", len(failures), failures)
			}
			for n, now := range f.written() {
				written[n] = (now - written[n]) / 1e6
			}
			t.Logf("%v; %d of %d requests failed; MB written to each card: %v", u.EndedAt.Sub(u.StartedAt).Round(time.Second), len(failures), requests, written)
			f.run(nextVersion, f.Boards()...)
			f.same(before, f.running(f.Boards()...))
		})
	}
}

// written are the bytes that have gone to both disks of each board.
func (f *fleet) written() (bytes []int64) {
	for _, b := range f.Boards() {
		b.Exec("sync")
		mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", b.InitPID()))
		if err != nil {
			f.t.Fatal(err)
		}
		var sectors int64
		for line := range strings.Lines(string(mounts)) {
			if mount := strings.Fields(line); mount[3] == "/" && (mount[4] == "/.lab/system" || mount[4] == "/.lab/data") {
				stat, err := os.ReadFile("/sys/dev/block/" + mount[2] + "/stat")
				if err != nil {
					f.t.Fatal(err)
				}
				n, _ := strconv.ParseInt(strings.Fields(string(stat))[6], 10, 64)
				sectors += n
			}
		}
		bytes = append(bytes, sectors*512)
	}
	return bytes
}
