package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// plausibleSpan bounds how far after its build a binary is believed to
	// run. A clock beyond it is wrong.
	plausibleSpan = 30 * 365 * 24 * time.Hour
	// clockTolerance is the difference up to which this machine's clock and a
	// master's count as the same time.
	clockTolerance = 5 * time.Minute
	// maxClockFile bounds the file of the last time seen, in bytes.
	maxClockFile = 64
)

// oldestBuild stands for the build time of a binary that does not carry one.
var oldestBuild = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// ClockOptions says what a Clock knows at its start.
type ClockOptions struct {
	// Build is when the binary was built. Zero means the start of 2026, before
	// which Piccolo did not exist.
	Build time.Time
	// Path is the file with the last time seen. Empty: nothing is kept.
	Path string
	// Wall reads the machine's clock; default time.Now.
	Wall func() time.Time
	// Synced reports whether a time server keeps the machine's clock right.
	// Default: none does.
	Synced func() bool
}

// Clock tells a time that is never earlier than what is proven to have passed:
// the build, the issue of a certificate, the last time seen before the reboot,
// the master's time in this run. Boards without a clock battery start in 1970
// and must still be able to check certificates. It is safe for concurrent use
// and writes to disk only when Save is called.
type Clock struct {
	build time.Time
	path  string
	wall  func() time.Time
	// synced: a time server keeps wall right.
	synced func() bool

	mu sync.Mutex
	// floor was proven to have passed when the monotonic clock stood at
	// floorAt; it goes on from there with the monotonic clock.
	floor, floorAt time.Time
	// proven is what is worth keeping on disk: a time that a certificate
	// proves, or on which this clock and a master agree.
	proven time.Time
	saved  time.Time
	// hint is the master's time when the monotonic clock stood at hintAt.
	hint, hintAt time.Time
	// sure is the newest time on which this machine's clock and a master agreed, or
	// that of the masters which this one follows, when the monotonic clock stood at
	// sureAt; zero for never.
	sure, sureAt time.Time
	// words are what the other masters said of their clocks, by id.
	words map[string]word
}

// NewClock reads the last time seen, if there is one. A damaged or implausible
// file is ignored, because it can only ever help; an unreadable one is an error.
func NewClock(o ClockOptions) (*Clock, error) {
	if o.Build.IsZero() || o.Build.Before(oldestBuild) {
		o.Build = oldestBuild
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Synced == nil {
		o.Synced = func() bool { return false }
	}
	c := &Clock{build: o.Build.Round(0), path: o.Path, wall: o.Wall, synced: o.Synced, saved: o.Build.Round(0)}
	c.Raise(c.build)
	if o.Path == "" {
		return c, nil
	}
	seen, err := readClockFile(o.Path)
	if err != nil {
		return nil, fmt.Errorf("read last time seen: %w", err)
	}
	if seen.Before(c.build.Add(plausibleSpan)) {
		c.Raise(seen)
		c.saved = c.proven
	}
	return c, nil
}

// readClockFile returns the zero time for a missing or damaged file.
func readClockFile(path string) (time.Time, error) {
	b, err := readBounded(path, maxClockFile)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errTooLarge) {
		return time.Time{}, nil
	}
	if err != nil {
		return time.Time{}, err
	}
	t, err := time.Parse(time.RFC3339, strings.TrimSpace(string(b)))
	if err != nil {
		return time.Time{}, nil
	}
	return t, nil
}

// Now is the machine's clock, or the proven floor where the clock is behind it.
// A clock that once agreed with a master and has since jumped ahead is not
// followed until a master agrees again: it goes on with the monotonic clock.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now()
}

func (c *Clock) now() time.Time {
	now := c.wall().Round(0)
	if !c.sure.IsZero() {
		if sure := c.sure.Add(time.Since(c.sureAt)); now.Sub(sure) > clockTolerance {
			now = sure
		}
	}
	if f := c.floorNow(); now.Before(f) {
		return f
	}
	return now
}

// floorNow lets the floor go on with the monotonic clock, so that time passes
// on a board whose own clock stands decades behind.
func (c *Clock) floorNow() time.Time { return c.floor.Add(time.Since(c.floorAt)) }

// Raise says that t is proven to have passed: it is the NotBefore of a
// certificate that the cluster's CA signed. Earlier times than what is
// already proven are ignored.
func (c *Clock) Raise(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raise(t)
	if t.After(c.proven) {
		c.proven = t.Round(0)
	}
}

func (c *Clock) raise(t time.Time) {
	if c.floorAt.IsZero() || t.After(c.floorNow()) {
		c.floor, c.floorAt = t.Round(0), time.Now()
	}
}

// Observe takes a master's time as a hint. Call it only for a connection that
// ClientTLS has verified, with the certificate that the master showed on it.
// The hint moves the floor forwards and never backwards, and not further past the
// start of that certificate than any lives; it is kept on disk only where this machine's own clock
// agrees. One lying master can thus neither turn a node back nor lock it out
// for longer than until its next start. A hint outside the certificate's
// validity is refused with a ClockError.
func (c *Clock) Observe(t time.Time, master *x509.Certificate) error {
	if t.Before(master.NotBefore) || t.After(master.NotAfter) {
		return fmt.Errorf("take over the master's time %s: %w", stamp(t),
			&ClockError{Now: c.Now(), NotBefore: master.NotBefore, NotAfter: master.NotAfter})
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hint, c.hintAt = t.Round(0), time.Now()
	if t.Sub(master.NotBefore) <= MaxLifetime {
		c.raise(t)
	}
	if !c.agreed() {
		return nil
	}
	c.sure, c.sureAt = c.wall().Round(0), time.Now()
	if t.After(c.proven) {
		c.proven = t.Round(0)
	}
	return nil
}

// agreed reports whether the machine's clock and the newest hint are the same
// time, within clockTolerance.
func (c *Clock) agreed() bool { return !c.hint.IsZero() && c.skew().Abs() <= clockTolerance }

// skew is how far this machine's clock is ahead of the newest master's hint;
// negative when it is behind, 0 while there is no hint.
func (c *Clock) skew() time.Duration {
	if c.hint.IsZero() {
		return 0
	}
	return c.wall().Round(0).Sub(c.hint.Add(time.Since(c.hintAt)))
}

// Trusted reports whether the machine's own clock can be right: it is not
// behind what is proven, not decades past the build, and not more than 5
// minutes away from the newest master's hint.
func (c *Clock) Trusted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall := c.wall().Round(0)
	switch {
	case wall.After(c.build.Add(plausibleSpan)):
		return false
	case !c.hint.IsZero():
		return c.agreed()
	}
	return !wall.Before(c.floorNow().Add(-clockTolerance))
}

// plausible is false for a clock that is decades past the build.
func (c *Clock) plausible() bool { return c.Now().Before(c.build.Add(plausibleSpan)) }

// Date is the time for people, and whether it is known: what the newest master says
// or, where none has said anything since the start, what this machine's clock says and
// nothing disproves. Where it is not known, as on a board without a battery before it
// has heard a master, it is Now.
//
// Unlike Now it does not follow a clock that a master finds ahead. It never goes back
// behind what is proven or what a master said before: a master that restarts with its
// clock behind makes the time unknown, not wrong.
func (c *Clock) Date() (at time.Time, known bool) {
	believed := c.Believed()
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if c.hint.IsZero() {
		return now, believed
	}
	hint := c.hint.Add(time.Since(c.hintAt))
	// The floor stands for the hint: it does not go back when one was long on its way.
	for _, t := range []time.Time{now, c.wall().Round(0), c.floorNow()} {
		if t.Sub(hint).Abs() <= clockTolerance {
			return t, true
		}
	}
	return now, false
}

// Save keeps the newest proven time on disk. It belongs beside another write
// (a certificate, a plan): it is never called by a timer, and does nothing when
// there is nothing new.
func (c *Clock) Save() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.agreed() {
		if w := c.wall().Round(0); w.After(c.proven) {
			c.proven = w
		}
	}
	if c.path == "" || !c.proven.After(c.saved) {
		return nil
	}
	if err := writeFile(c.path, []byte(stamp(c.proven)+"\n")); err != nil {
		return fmt.Errorf("save last time seen: %w", err)
	}
	c.saved = c.proven
	return nil
}

const (
	// maxAbsence is how far ahead of everything that is proven a clock may be
	// before it is doubted: a board that was off for so long is rarer than one
	// whose clock is wrong. No certificate lives longer than that.
	maxAbsence = MaxLifetime
	// wordKept is how long what another master said of its clock counts.
	wordKept = 5 * time.Minute
)

// Word is what one master tells the others of its own clock.
type Word struct {
	// Wall is what the machine's clock says, whatever the node takes for the
	// time.
	Wall time.Time
	// Sound: nothing that the master knows by itself speaks against Wall.
	Sound bool
}

// word is one that was heard when the monotonic clock stood at at.
type word struct {
	Word
	at time.Time
}

func (w word) now() time.Time { return w.Wall.Add(time.Since(w.at)) }

// Say is what this master tells the others.
func (c *Clock) Say() Word {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Word{Wall: c.wall().Round(0), Sound: c.sound()}
}

// sound: the machine's clock is not behind what is proven, and not so far ahead
// of it that nobody but a time server could confirm it.
func (c *Clock) sound() bool {
	wall, floor := c.wall().Round(0), c.floorNow()
	if wall.After(c.build.Add(plausibleSpan)) || wall.Before(floor.Add(-clockTolerance)) {
		return false
	}
	return wall.Sub(floor) <= maxAbsence || c.synced()
}

// Confer takes what another master says of its clock. Two clocks that agree are
// right. Where no other master agrees with this one, it follows two others that
// agree with each other, or any sound one if its own clock is not; between two
// sound clocks alone nobody can decide but a time server, and each master keeps
// its own.
func (c *Clock) Confer(master string, w Word) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.words == nil {
		c.words = map[string]word{}
	}
	c.words[master] = word{Word{w.Wall.Round(0), w.Sound}, time.Now()}
	var times []time.Time
	wall := c.wall().Round(0)
	behind := wall.Before(c.floorNow().Add(-clockTolerance))
	for id, other := range c.words {
		switch {
		case time.Since(other.at) > wordKept:
			delete(c.words, id)
		case !behind && other.now().Sub(wall).Abs() <= clockTolerance:
			c.agree(wall)
			return
		case other.Sound:
			times = append(times, other.now())
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	for i := 1; i < len(times); i++ {
		if times[i].Sub(times[i-1]) <= clockTolerance {
			c.follow(times[i-1])
			return
		}
	}
	switch sound := c.sound(); {
	case len(times) > 0 && !sound:
		c.follow(times[0])
	case sound && c.synced():
		c.agree(wall)
	}
}

// agree takes the machine's own clock for confirmed.
func (c *Clock) agree(wall time.Time) {
	now := time.Now()
	c.hint, c.hintAt, c.sure, c.sureAt = wall, now, wall, now
	if wall.After(c.proven) {
		c.proven = wall
	}
}

// follow goes by the others instead of the machine's clock. Nothing of it is
// kept on disk.
func (c *Clock) follow(t time.Time) {
	now := time.Now()
	c.hint, c.hintAt, c.sure, c.sureAt = t, now, t, now
	c.raise(t)
}

// isSuspect: the machine's clock is far ahead of everything that is proven, and
// nobody confirms it.
func (c *Clock) isSuspect() bool {
	return c.sure.IsZero() && c.wall().Round(0).Sub(c.floorNow()) > maxAbsence && !c.synced()
}

// Doubt says in words why the machine's clock is not believed, empty where it
// is.
func (c *Clock) Doubt() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.isSuspect():
		return fmt.Sprintf("it is %d days ahead of the last time that is proven here, and neither a time server nor another master confirms it", int(c.wall().Round(0).Sub(c.floorNow()).Hours()/24))
	case !c.hint.IsZero() && c.skew() > clockTolerance:
		return fmt.Sprintf("it is %s ahead of the other masters'", span(c.skew()))
	case !c.hint.IsZero() && c.skew() < -clockTolerance:
		return fmt.Sprintf("it is %s behind the other masters'", span(-c.skew()))
	}
	return ""
}

// span is a time as people say it: in days where it is long.
func span(d time.Duration) string {
	if day := 24 * time.Hour; d >= 2*day {
		return fmt.Sprintf("%d days", d/day)
	}
	return d.Round(time.Second).String()
}

// Believed reports whether what this clock calls over may be thrown away for
// good: it is not doubted, and it is the machine's own clock that is followed.
func (c *Clock) Believed() bool { return c.Doubt() == "" && c.Trusted() }

// issueFrom is the time from which on a new certificate may say to be valid. Its
// start proves to every node that this moment is over, so it must not come from
// a clock that is doubted.
func (c *Clock) issueFrom() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isSuspect() {
		return c.floorNow()
	}
	return c.now()
}

// maybe reports whether a certificate that ends at t may still be valid: this
// clock has not been confirmed yet and may be ahead, and t is not proven to have
// passed.
func (c *Clock) maybe(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.now().After(t) || c.sure.IsZero() && !c.floorNow().After(t)
}
