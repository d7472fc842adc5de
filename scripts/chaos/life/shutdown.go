package life

import (
	"fmt"
	"os"
	"slices"
	"time"

	"piccolo.io/piccolo/node/feature/reboot"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// shutDown powers the cluster off, and switches the boards on in a random order. All but the last have wrong clocks,
// which a time server corrects before that one returns. No instance may move, and no alert may be raised.
func (u *user) shutDown() {
	placed := u.placement()
	known := map[string]bool{}
	for _, al := range read[[]workload.Alert](u.world, "alerts") {
		known[al.ID] = true
	}
	boards := u.site.Boards()
	var isOff []func() error
	for _, board := range boards {
		isOff = append(isOff, must(u.site.ExpectPowerOff(board)))
	}
	u.piccolo("node shutdown --all --yes --deadline 3m")
	for i, board := range boards {
		require(operationEnd, poll(u.ctx, settleLimit, board+" powers off", isOff[i]))
	}

	longestGap := 15 // seconds
	if !u.inLab() {
		longestGap = 120
	}
	u.random.Shuffle(len(boards), func(i, j int) { boards[i], boards[j] = boards[j], boards[i] })
	var corrections []func() error
	for _, board := range boards[:len(boards)-1] {
		skew := time.Duration(u.random.IntN(7)-3) * time.Hour
		u.log("# %s is switched on, and its clock is off by %s", board, skew)
		corrections = append(corrections, must(u.site.SwitchOn(board, skew)))
		u.watchNoAlert(known, time.Duration(1+u.random.IntN(longestGap))*time.Second)
	}
	for _, correct := range corrections {
		require(harness, correct())
	}
	last := boards[len(boards)-1]
	u.log("# the clocks are corrected, and %s is switched on", last)
	must(u.site.SwitchOn(last, 0))

	require(operationEnd, poll(u.ctx, settleLimit, "the cluster returns from the shutdown", func() error {
		s := read[reboot.Shutdown](u.world, "shutdowns")
		if s.State != "done" || s.Message != "" {
			return fmt.Errorf("it is %s: %s", s.State, s.Message)
		}
		return nil
	}))
	for id, nodes := range u.placement() {
		if before := placed[id]; before != nil && !slices.Contains(before, nodes[0]) {
			fail(asExpected, "%s was on %v before the shutdown, and is on %v", id, before, nodes)
		}
	}
	u.watchNoAlert(known, time.Duration(longestGap)*time.Second)
}

// placement returns the names of the nodes that have each instance, by its ID.
func (u *user) placement() map[string][]string {
	nodes := map[string][]string{}
	for _, in := range read[[]workload.InstanceStatus](u.world, "instances") {
		if in.NodeName != "" {
			nodes[in.ID] = append(nodes[in.ID], in.NodeName)
		}
	}
	return nodes
}

// watchNoAlert fails if a master lists a new alert that is not muted, for as long as the given time.
func (u *user) watchNoAlert(known map[string]bool, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		require(harness, lab.Sleep(u.ctx, min(3*time.Second, time.Until(end))))
		var alerts []workload.Alert
		if u.site.Read("/api/v1/alerts", &alerts) != nil {
			continue // too few masters are on
		}
		for _, al := range u.withoutExcused(alerts) {
			if al.Silenced == "" && !known[al.ID] {
				fail(greenIsTrue, "the shutdown raised %s: %s", al.ID, al.Message)
			}
		}
	}
}

func (s labSite) ExpectPowerOff(board string) (func() error, error) {
	init, err := s.host(board).Init()
	return func() error {
		if _, err := os.Stat(fmt.Sprint("/proc/", init)); err == nil {
			return fmt.Errorf("process %d exists", init)
		}
		return nil
	}, err
}

// SwitchOn can shift only the daemon's clock, and only once the daemon runs.
func (s labSite) SwitchOn(board string, skew time.Duration) (func() error, error) {
	setClock := func(offset time.Duration) error {
		return poll(s.ctx, settleLimit, "the clock of "+board+" is set", func() error {
			pid, err := s.host(board).Daemon()
			if err != nil {
				return err
			}
			return lab.StepClock(pid, offset)
		})
	}
	if err := s.Lab.Do(s.ctx, "start", board); err != nil || skew == 0 {
		return func() error { return nil }, err
	}
	return func() error { return setClock(0) }, setClock(skew)
}
