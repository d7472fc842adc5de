package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/host/wake"
)

// Trigger is a set of events after which a dependency is checked.
type Trigger uint

const (
	// Containers is a change of a container, or of whether Podman responds.
	Containers Trigger = 1 << iota
	// Links is a change of a link or its settings, or the removal of an address, a route or a routing rule.
	Links
	// Firewall is a change of the nftables ruleset.
	Firewall
	// Mounts is a change of the mount table.
	Mounts
	// Poll occurs every interval. It is for cheap checks of what has no event.
	Poll
)

const (
	// interval is the period of Poll, the longest pause between repairs, and how long a fault lasts before its alert.
	interval = 20 * time.Second
	// settleTime is how long Podman gets to finish a change of its own. debounce coalesces the events of one command.
	settleTime, debounce = time.Second, 50 * time.Millisecond
	// A repair counts as contested after it was needed contestedRepairs times, each within
	// contestedGap of the previous.
	contestedRepairs, contestedGap = 5, 10 * time.Minute
	// repairTimeout limits one check or repair.
	repairTimeout = time.Minute
)

// AlertPrefix and the name of a dependency make the kind of its alert.
const AlertPrefix = "Repair/"

// Dependency is one row of the table.
type Dependency struct {
	Name string
	On   Trigger
	// Settles means that Podman changes it too, so a fault counts only if it is still there after settleTime.
	Settles bool
	// Check returns what is wrong. It changes nothing. After an error, nothing is concluded and the check is repeated.
	Check func(context.Context) ([]Fault, error)
	// Hint is what the user can do if the repair fails.
	Hint string
}

// Fault is a change that breaks a dependency.
type Fault struct {
	// Found describes the change, and Did its repair, in the past tense.
	Found, Did string
	// Repair is nil if only the administrator may undo the change.
	Repair func(context.Context) error
	// Containers lists the IDs of those that cannot work until it is repaired.
	Containers []string
}

// errPostponed is returned by a repair that waits for other software to finish. It raises no alert.
var errPostponed = errors.New("repair postponed")

// check runs the dependency's check, twice if it finds a fault that may settle.
func (d Dependency) check(ctx context.Context) ([]Fault, error) {
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	faults, err := d.Check(ctx)
	if err != nil || len(faults) == 0 || !d.Settles {
		return faults, err
	}
	if !wake.Sleep(ctx, settleTime) {
		return nil, ctx.Err()
	}
	return d.Check(ctx)
}

// Inspect describes the faults of the dependencies that it can check.
func Inspect(ctx context.Context, table []Dependency) (found []string) {
	for _, d := range table {
		if faults, err := d.check(ctx); err == nil && len(faults) > 0 {
			found = append(found, describe(faults))
		}
	}
	return found
}

// describe lists the first faults.
func describe(faults []Fault) string {
	const most = 3
	var texts []string
	for _, f := range faults[:min(len(faults), most)] {
		texts = append(texts, f.Found)
	}
	if len(faults) > most {
		texts = append(texts, fmt.Sprintf("and %d more", len(faults)-most))
	}
	return strings.Join(texts, ", ")
}

// Options configures a Keeper. All fields are required.
type Options struct {
	Table []Dependency
	// Event records a repair.
	Event func(dependency, message string)
	// Warn raises an alert, or clears it if message is empty.
	Warn func(kind, message, hint string)
	// Impair replaces the containers that cannot work because of a dependency. reasons is keyed by container ID.
	Impair func(dependency string, reasons map[string]string)
	Logger *slog.Logger
}

// Keeper checks and repairs dependencies. It is safe for concurrent use.
type Keeper struct{ rows []*row }

// row is the state of one dependency. Each has its own goroutine, so that a hung disk or Podman delays no other.
type row struct {
	Dependency
	opts Options
	wake chan struct{}

	since     time.Time // when the current fault was first seen, or zero
	tried     []Fault   // those whose repair ran since the last passed check
	failure   error     // of the last repair
	notBefore time.Time // of the next repair
	pause     backoff.ExponentialBackOff
	impairs   bool // the last call of Impair named a container
	// repairs counts the repairs that followed each other within contestedGap. The last was at repaired, for undone.
	repairs  int
	repaired time.Time
	undone   string
}

// New returns a Keeper. Call Run to start it.
func New(o Options) *Keeper {
	k := &Keeper{}
	for _, d := range o.Table {
		pause := backoff.ExponentialBackOff{InitialInterval: settleTime, Multiplier: 2, MaxInterval: interval}
		k.rows = append(k.rows, &row{Dependency: d, opts: o, wake: make(chan struct{}, 1), pause: pause})
	}
	return k
}

// Notify triggers the checks that depend on an event. It does not block.
func (k *Keeper) Notify(event Trigger) {
	for _, r := range k.rows {
		if r.On&event != 0 {
			wake.Up(r.wake)
		}
	}
}

// Run checks all dependencies once and then after their events, until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	for _, r := range k.rows {
		running.Go(func() { r.run(ctx) })
	}
	for wake.Sleep(ctx, interval) {
		k.Notify(Poll)
	}
	return nil
}

func (r *row) run(ctx context.Context) {
	delay := debounce
	if r.Settles {
		delay = settleTime
	}
	for wake.Sleep(ctx, delay) {
		select {
		case <-r.wake: // this check covers it
		default:
		}
		var again <-chan time.Time
		if next := r.step(ctx); next > 0 {
			again = time.After(next)
		}
		select {
		case <-r.wake:
		case <-again:
		case <-ctx.Done():
		}
	}
}

// step checks the dependency and repairs it if necessary. It returns the delay until the next step, or 0 for none.
func (r *row) step(ctx context.Context) time.Duration {
	faults, err := r.check(ctx)
	switch {
	case err != nil:
		r.opts.Logger.Debug("cannot check a dependency", "dependency", r.Name, "error", err)
		return interval
	case len(faults) == 0:
		r.impair(nil)
		return r.intact()
	case !r.since.IsZero(): // the first repair has not helped
		r.impair(faults)
	}
	r.since = cmp.Or(r.since, time.Now())
	if !time.Now().Before(r.notBefore) {
		if time.Since(r.since) >= interval {
			r.alert(faults)
		}
		r.failure = r.repair(ctx, faults)
		if errors.Is(r.failure, errPostponed) {
			r.since = time.Time{}
			return settleTime
		}
		r.notBefore = time.Now().Add(r.pause.NextBackOff())
	}
	return max(time.Until(r.notBefore), debounce)
}

func (r *row) repair(ctx context.Context, faults []Fault) error {
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	var failure error
	var tried []Fault
	for _, f := range faults {
		if f.Repair == nil {
			continue
		}
		err := f.Repair(ctx)
		if errors.Is(err, errPostponed) {
			return err
		}
		failure = cmp.Or(failure, err)
		if err != nil {
			r.opts.Logger.Warn("repair failed", "dependency", r.Name, "found", f.Found, "error", err)
			continue
		}
		tried = append(tried, f)
	}
	if len(tried) > 0 {
		r.tried = tried
	}
	return failure
}

// impair reports the containers that the faults affect.
func (r *row) impair(faults []Fault) {
	reasons := map[string]string{}
	for _, f := range faults {
		for _, id := range f.Containers {
			reasons[id] = f.Found
		}
	}
	if r.impairs || len(reasons) > 0 {
		r.opts.Impair(r.Name, reasons)
	}
	r.impairs = len(reasons) > 0
}

// alert reports faults that have outlasted their repair.
func (r *row) alert(faults []Fault) {
	message := describe(faults)
	switch {
	case r.failure != nil:
		message += fmt.Sprintf("; the repair failed: %.300v", r.failure)
	case len(r.tried) > 0:
		message += "; the repair has no lasting effect"
	}
	r.opts.Warn(AlertPrefix+r.Name, message, r.Hint)
}

// intact records a passed check. It returns the delay until the alert about a contested repair ends, or 0.
func (r *row) intact() time.Duration {
	if time.Since(r.repaired) >= contestedGap {
		r.repairs = 0
	}
	if len(r.tried) > 0 {
		var did []string
		for _, f := range r.tried {
			did = append(did, f.Did)
		}
		r.opts.Event(r.Name, describe(r.tried)+"; Piccolo "+strings.Join(slices.Compact(did), " and "))
		r.repairs++
		r.repaired = time.Now()
		if r.repairs <= contestedRepairs {
			r.undone = describe(r.tried)
		}
	}
	r.since = time.Time{}
	r.tried = nil
	r.failure = nil
	r.notBefore = time.Time{}
	r.pause.Reset()
	if r.repairs < contestedRepairs {
		r.opts.Warn(AlertPrefix+r.Name, "", "")
		return 0
	}
	r.notBefore = r.repaired.Add(interval)
	r.opts.Warn(AlertPrefix+r.Name, "other software keeps undoing a repair: "+r.undone,
		"`piccolo events` lists the repairs; find what runs at those times with `ssh NODE sudo journalctl`, "+
			"and reconfigure it")
	return max(contestedGap-time.Since(r.repaired), debounce)
}
