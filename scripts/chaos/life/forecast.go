package life

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/workload/loss"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	// failoverTime is how long a service must stay down, or a change unaccepted, for a gloomy forecast to count as true.
	failoverTime = 10 * time.Second
	// leaseTime replaces failoverTime with an exclusive service, which stops or moves only when its lease has expired.
	leaseTime = 50 * time.Second
)

// Forecaster takes the forecast for a board just before its power is cut. Call compare while the board is off.
type Forecaster func(board string) (compare func())

// trial compares the forecast for one board with its loss.
type trial struct {
	*user
	board    string
	forecast loss.Loss
	taken    time.Time
	// resting holds the apps that are compared, by name. The users of the others are changing them.
	resting map[string]*app
	// rows holds their acknowledged rows, and before the boards of each APP/SERVICE, at the time of the forecast.
	rows   map[string][]int
	before map[string][]string
}

// takeForecast implements Forecaster.
func (u *user) takeForecast(board string) (compare func()) {
	t := &trial{user: u, board: board, resting: map[string]*app{}, rows: map[string][]int{}}
	for _, a := range u.apps {
		if a.resting.Load() && !a.retired.Load() {
			t.resting[a.name] = a
		}
	}
	require(greenIsTrue, poll(u.ctx, settleLimit, "the cluster is at rest for a forecast", t.prepare))
	t.taken = time.Now()
	u.Note("the forecast: %s", must(json.Marshal(t.forecast)))
	return func() {
		u.off.Store(board)
		defer u.off.Store("")
		u.report(catch(t.compare))
	}
}

// prepare takes the forecast. It fails in a passing state, which may end between the forecast and the cut: a backup
// has stopped a database, a copy is catching up, or a starved master is late.
func (t *trial) prepare() (err error) {
	for name, a := range t.resting {
		a.atRest(0)
		t.rows[name] = a.acknowledged()
	}
	if t.before, err = t.containers(t.site.Boards()); err != nil {
		return err
	}
	t.forecast = read[loss.Forecast](t.world, "forecast?node="+t.board).Nodes[0]
	if t.masterCount == masters && !t.forecast.Quorum {
		return errors.New("three masters would lose their quorum")
	}
	for name := range t.resting {
		if len(t.before[name+"/db"]) != 1 || len(t.before[name+"/web"]) == 0 {
			return fmt.Errorf("%s is not at rest: the boards run %v", name, t.before)
		}
	}
	for _, d := range t.forecast.Data {
		if t.resting[d.App] != nil && d.Fate == loss.Behind {
			return fmt.Errorf("the copy of %s is behind", d.Ref())
		}
	}
	again, err := t.containers([]string{t.board})
	for ref, boards := range t.before {
		if t.compares(ref) && slices.Contains(boards, t.board) != (again[ref] != nil) {
			return fmt.Errorf("%s has started or stopped during the forecast", ref)
		}
	}
	return err
}

// containers returns those of the boards that run each APP/SERVICE.
func (w *world) containers(boards []string) (map[string][]string, error) {
	where := map[string][]string{}
	for _, board := range boards {
		services, err := w.site.Running(board)
		if err != nil {
			return nil, err
		}
		for _, ref := range services {
			where[ref] = append(where[ref], board)
		}
	}
	return where, nil
}

func (t *trial) compares(ref string) bool {
	app, service, _ := strings.Cut(ref, "/")
	return app == crowdName || t.resting[app] != nil && service != "job"
}

func (t *trial) survivors() []string {
	return slices.DeleteFunc(t.site.Boards(), func(board string) bool { return board == t.board })
}

// compare waits until the forecast has come true. It must still be true once a failover has had its time.
func (t *trial) compare() {
	end := t.taken.Add(failoverTime)
	if t.before[crowdName+"/exclusive"] != nil {
		end = t.taken.Add(leaseTime)
	}
	t.awaitOutcomes()
	t.compareQuorum()
	if len(t.resting) > 0 {
		require(harness, lab.Sleep(t.ctx, time.Until(end)))
		t.awaitOutcomes()
	}
	t.tally(fmt.Sprintf("forecasts came true (masters: %d, quorum: %t)", t.masterCount, t.forecast.Quorum))
	for _, s := range t.forecast.Services {
		if t.compares(s.Ref()) {
			t.tally(strings.TrimSpace(fmt.Sprintf("forecasts for a service: %s %s", s.Fate, s.Cause)))
		}
	}
	for _, d := range t.forecast.Data {
		if t.resting[d.App] != nil {
			t.tally(fmt.Sprintf("forecasts for data: %s", d.Fate))
		}
	}
}

func (t *trial) awaitOutcomes() {
	require(greenIsTrue, poll(t.ctx, settleLimit, "the forecast for "+t.board+" comes true", func() error {
		after, err := t.containers(t.survivors())
		if err != nil {
			return err
		}
		refs := slices.DeleteFunc(slices.Sorted(maps.Keys(t.before)), func(ref string) bool { return !t.compares(ref) })
		outcomes := make([]outcome, len(refs))
		var clients sync.WaitGroup
		for i, ref := range refs {
			clients.Go(func() { outcomes[i] = t.observe(ref, after[ref]) })
		}
		clients.Wait()
		return differences(t.forecast, outcomes, t.Losses > 0)
	}))
}

// observe uses a service that runs on the given boards as its clients do.
func (t *trial) observe(ref string, boards []string) outcome {
	o := outcome{before: t.before[ref], after: boards, works: len(boards) > 0}
	o.app, o.service, _ = strings.Cut(ref, "/")
	a := t.resting[o.app]
	if a == nil {
		return o
	}
	o.isDatabase = o.service == "db"
	if !o.works {
		return o
	}
	if o.service == "web" {
		_, err := a.ask(80, "version")
		o.works = err == nil
		return o
	}
	_, err := a.addRow()
	o.works = err == nil
	if o.works {
		listing, err := a.ask(a.Port, "rows")
		o.hasRows = err == nil && len(missing(t.rows[o.app], listing)) == 0
	}
	return o
}

// compareQuorum tries a change.
func (t *trial) compareQuorum() {
	line := fmt.Sprintf("node label %s outlived=%d", t.survivors()[0], time.Now().Unix())
	if !t.forecast.Quorum {
		if t.command(admin, failoverTime, line).code == 0 {
			fail(greenIsTrue, "the forecast is too gloomy: the cluster accepts changes without %s", t.board)
		}
		return
	}
	require(greenIsTrue, poll(t.ctx, settleLimit, "changes are accepted without "+t.board+", as forecast", func() error {
		if r := t.command(admin, 0, line); r.code != 0 {
			return errors.New(r.out)
		}
		return nil
	}))
}
