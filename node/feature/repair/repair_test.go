package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/network"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// rig runs a Keeper with one dependency in simulated time.
type rig struct {
	*Keeper
	t *testing.T

	mu              sync.Mutex
	broken          bool
	failure         error
	checks, repairs int
	events          []string
	alert           string
	impaired        []string // the reason of each call of Impair
}

func run(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t}
		r.Keeper = New(Options{
			Table: []Dependency{{Name: "link", On: Links, Settles: true, Check: r.check}}, Logger: slog.New(slog.DiscardHandler),
			Event: func(_, message string) { r.edit(func() { r.events = append(r.events, message) }) },
			Warn:  func(_, message, _ string) { r.edit(func() { r.alert = message }) },
			Impair: func(_ string, reasons map[string]string) {
				r.edit(func() { r.impaired = append(r.impaired, reasons["web"]) })
			},
		})
		go func() { _ = r.Run(t.Context()) }()
		r.after(time.Minute, 0, "")
		test(r)
	})
}

func (r *rig) edit(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) check(context.Context) (faults []Fault, _ error) {
	r.edit(func() {
		if r.checks++; r.broken {
			faults = []Fault{{Found: "the link is down", Did: "set it up", Repair: func(context.Context) (err error) {
				r.edit(func() { r.repairs, r.broken, err = r.repairs+1, r.failure != nil, r.failure })
				return err
			}, Containers: []string{"web"}}}
		}
	})
	return faults, nil
}

// change breaks the dependency. Its repairs return failure.
func (r *rig) change(failure error) {
	r.edit(func() { r.broken, r.failure = true, failure })
	r.Notify(Links)
}

// after advances the time, and checks the number of events and the alert.
func (r *rig) after(d time.Duration, events int, alert string) {
	r.t.Helper()
	time.Sleep(d)
	r.edit(func() {
		if len(r.events) != events || !strings.Contains(r.alert, alert) || alert == "" && r.alert != "" {
			r.t.Errorf("got events %q and alert %q, want %d events and alert %q", r.events, r.alert, events, alert)
		}
	})
}

func TestRepairIsRecorded(t *testing.T) {
	run(t, func(r *rig) {
		r.change(nil)
		r.after(5*time.Second, 1, "")
		r.Notify(Firewall)
		r.after(time.Hour, 1, "")
		r.edit(func() {
			if r.events[0] != "the link is down; Piccolo set it up" || r.checks != 4 { // at the start, twice before the repair and once after
				t.Errorf("got %q after %d checks", r.events, r.checks)
			}
		})
	})
}

func TestTransientFaultIsIgnored(t *testing.T) {
	run(t, func(r *rig) {
		r.change(nil)
		r.after(settleTime*3/2, 0, "")
		r.edit(func() { r.broken = false })
		r.after(time.Minute, 0, "")
	})
}

func TestFailedRepairIsReportedAndRetried(t *testing.T) {
	run(t, func(r *rig) {
		r.change(errors.New("denied"))
		r.after(interval, 0, "")
		for range 600 {
			r.Notify(Links)
			time.Sleep(time.Second)
		}
		r.after(0, 0, "the link is down; the repair failed: denied")
		r.edit(func() {
			if r.failure = nil; r.repairs > 40 {
				t.Errorf("%d repairs in ten minutes", r.repairs)
			}
		})
		r.after(time.Minute, 1, "")
	})
}

func TestLastingFaultImpairs(t *testing.T) {
	run(t, func(r *rig) {
		want := func(reasons ...string) {
			t.Helper()
			r.edit(func() {
				if got := slices.Compact(slices.Clone(r.impaired)); !slices.Equal(got, reasons) {
					t.Errorf("got %q, want %q", got, reasons)
				}
			})
		}
		r.change(nil)
		r.after(time.Minute, 1, "")
		want()
		r.change(errors.New("denied"))
		r.after(interval/2, 1, "")
		want("the link is down")
		r.edit(func() { r.failure = nil })
		r.after(time.Minute, 2, "")
		want("the link is down", "")
	})
}

func TestPostponedRepairIsRetried(t *testing.T) {
	run(t, func(r *rig) {
		r.change(errPostponed)
		r.after(time.Hour, 0, "")
		r.edit(func() { r.failure = nil })
		r.after(10*time.Second, 1, "")
	})
}

func TestContestedRepairRaisesAnAlert(t *testing.T) {
	run(t, func(r *rig) {
		for n := 1; n < contestedRepairs; n++ {
			r.change(nil)
			r.after(time.Minute, n, "")
		}
		r.change(nil)
		r.after(5*time.Second, contestedRepairs, "keeps undoing a repair: the link is down")
		r.change(nil)
		r.after(interval/2, contestedRepairs, "keeps undoing")
		r.after(interval, contestedRepairs+1, "keeps undoing")
		r.after(contestedGap, contestedRepairs+1, "")
	})
}

func TestManualListsTheTable(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/repairs.md")
	runtest.OK(t, err)
	var got, want []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|.*").FindAllStringSubmatch(string(manual), -1) {
		got = append(got, fmt.Sprint(row[1], " polled: ", strings.Contains(row[0], "every "+strings.Replace(interval.String(), "s", " s", 1))))
	}
	for _, d := range (&Board{Podman: &podman.Engine{}, Agent: &agent.Agent{}, Network: &network.Network{}}).Table() {
		want = append(want, fmt.Sprint(d.Name, " polled: ", d.On&Poll != 0))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the manual has %q, want %q", got, want)
	}
}

func TestSocketFaultFollowsUnitState(t *testing.T) {
	for _, c := range []struct {
		load, active    string
		exists          bool
		faulty, repairs bool
	}{
		{"loaded", "active", true, false, false},
		{"loaded", "activating", false, false, false},
		{"not-found", "inactive", false, false, false},
		{"loaded", "inactive", true, true, true},
		{"loaded", "failed", true, true, true},
		{"loaded", "active", false, true, true},
		{"masked", "inactive", true, true, false},
	} {
		faults := socketFaults(c.load, c.active, c.exists, func(context.Context) error { return nil })
		if faulty := len(faults) > 0; faulty != c.faulty || faulty && (faults[0].Repair != nil) != c.repairs {
			t.Errorf("%+v: got %+v", c, faults)
		}
	}
}

func TestSettingsDependOnTheNetworksInUse(t *testing.T) {
	ours := map[string]string{workload.LabelCluster: "c"}
	networks := []podman.Network{
		{Name: "front", Driver: "bridge", Interface: "podman1"}, {Name: "back", Driver: "bridge", Interface: "podman2", Internal: true},
		{Name: "lan", Driver: "bridge", Interface: "br0"}, {Name: "others", Driver: "bridge", Interface: "podman3"},
	}
	used, complete := bridgesOf([]podman.Container{
		{State: podman.StateRunning, PID: 7, Labels: ours, Networks: []string{"back", "front", "lan"}, Ports: []podman.Port{{HostPort: 80}}},
		{State: podman.StateExited, Labels: ours, Networks: []string{"others"}},
		{State: podman.StateRunning, PID: 8, Networks: []string{"others", "unknown"}},
	}, networks)
	want := []setting{
		forwarding, ofLink("eth0", "forwarding", "1"), ofLink("piccolo0", "forwarding", "1"),
		ofLink("podman1", "forwarding", "1"), ofLink("podman1", "route_localnet", "1"), ofLink("podman2", "forwarding", "0"),
	}
	if got := wantedSettings(used, true, "eth0"); !complete || !slices.Equal(got, want) {
		t.Errorf("got %v (complete: %t), want %v", got, complete, want)
	}
	if got := wantedSettings(nil, false, "eth0"); len(got) > 0 {
		t.Errorf("a board without a network needs %v", got)
	}
}

func TestOnlyAFailedMountIsRetried(t *testing.T) {
	for active, want := range map[string]bool{"failed": true, "activating": false, "inactive": false, "active": false} {
		faults := mountFaults("/mnt/nas", active, func(context.Context) error { return nil })
		if got := len(faults) > 0 && faults[0].Repair != nil; got != want {
			t.Errorf("retry of a mount that is %s = %t, want %t", active, got, want)
		}
	}
}
