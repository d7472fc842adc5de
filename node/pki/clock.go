package pki

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// plausibleSpan is how long after its build a binary can plausibly run. A clock beyond that is wrong.
	plausibleSpan = 30 * 365 * 24 * time.Hour
	// clockTolerance is the largest difference at which the system clock and a master's clock still agree.
	clockTolerance = 5 * time.Minute
	// maxClockFile is the maximum size of the clock file, in bytes.
	maxClockFile = 64
)

// oldestBuild is the default for a binary without a build time.
var oldestBuild = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// ClockOptions configures a Clock.
type ClockOptions struct {
	// Build is the build time of the binary. Zero means the start of 2026, before which Piccolo did not exist.
	Build time.Time
	// Path is the file that stores the last proven time. If empty, nothing is stored.
	Path string
	// Wall reads the system clock. The default is time.Now.
	Wall func() time.Time
	// Synced reports whether the system clock is synchronized with a time server. The default returns false.
	Synced func() bool
}

// Clock provides a time that is never earlier than the floor, the latest time known to have passed. The floor comes
// from the build time, certificate issue times, the time saved before the last reboot, and the time reported by a
// master since startup. It lets boards without a clock battery, which boot in 1970, validate certificates. Clock is
// safe for concurrent use and writes to disk only in Save, and when Observe lowers the floor.
type Clock struct {
	build  time.Time
	path   string
	wall   func() time.Time
	synced func() bool

	mu sync.Mutex
	// floor is the latest time known to have passed, as of the monotonic time floorAt.
	floor, floorAt time.Time
	// proven is the time to persist: one that a certificate proves, or on which the system clock and a master agree.
	proven time.Time
	saved  time.Time
	// hint is the master's time, as of the monotonic time hintAt.
	hint, hintAt time.Time
	// confirmed is the last confirmed time, as of the monotonic time confirmedAt: either the system clock agreed with a
	// master, or this master adopted the time of the others. It is zero if neither has happened.
	confirmed, confirmedAt time.Time
	// readings holds the clock readings of the other masters, by node ID.
	readings map[string]reading
	// hasPeers is set if there are other masters that can confirm the system clock.
	hasPeers bool
}

// NewClock returns a Clock initialized from the saved time, if any. The file is optional, so corrupt or implausible
// content is ignored. An unreadable file is an error.
func NewClock(o ClockOptions) (*Clock, error) {
	if o.Build.Before(oldestBuild) {
		o.Build = oldestBuild
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Synced == nil {
		o.Synced = func() bool { return false }
	}
	c := &Clock{
		build:    o.Build.Round(0),
		path:     o.Path,
		wall:     o.Wall,
		synced:   o.Synced,
		saved:    o.Build.Round(0),
		readings: map[string]reading{},
	}
	c.Raise(c.build)
	if o.Path == "" {
		return c, nil
	}
	seen, err := readClockFile(o.Path)
	if err != nil {
		return nil, fmt.Errorf("read saved time: %w", err)
	}
	if seen.Before(c.build.Add(plausibleSpan)) {
		c.Raise(seen)
		c.saved = c.proven
	}
	return c, nil
}

// readClockFile returns the zero time for a missing or corrupt file.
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

// Now returns the system time, or the floor if that is later. If the system clock jumps ahead after it has agreed with
// a master, Now ignores the jump and advances with the monotonic clock until a master agrees again.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now()
}

func (c *Clock) now() time.Time {
	now := c.wall().Round(0)
	if !c.confirmed.IsZero() {
		if confirmed := c.confirmed.Add(time.Since(c.confirmedAt)); now.Sub(confirmed) > clockTolerance {
			now = confirmed
		}
	}
	if f := c.floorNow(); now.Before(f) {
		return f
	}
	return now
}

// floorNow advances the floor with the monotonic clock, so that time passes even if the system clock is decades behind.
func (c *Clock) floorNow() time.Time { return c.floor.Add(time.Since(c.floorAt)) }

// Raise records that t has provably passed. t must be the NotBefore of a certificate signed by the cluster's CA. Times
// earlier than the proven time are ignored.
func (c *Clock) Raise(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raise(t)
	c.prove(t)
}

// prove advances the time to persist.
func (c *Clock) prove(t time.Time) {
	if t.After(c.proven) {
		c.proven = t.Round(0)
	}
}

func (c *Clock) raise(t time.Time) {
	if c.floorAt.IsZero() || t.After(c.floorNow()) {
		c.floor, c.floorAt = t.Round(0), time.Now()
	}
}

// Observe records a master's time as a hint. Call it only for a connection verified by ClientTLS, with the certificate
// that the master presented. A hint outside that certificate's validity period is rejected with a ClockError.
//
// The hint alone only moves the floor forward, at most to MaxLifetime after the certificate's NotBefore. It is
// persisted, or lowers the floor, only if the system clock agrees. A single dishonest master therefore cannot set a
// node's time back, or lock the node out beyond its next restart.
func (c *Clock) Observe(t time.Time, master *x509.Certificate) error {
	if t.Before(master.NotBefore) || t.After(master.NotAfter) {
		return fmt.Errorf("adopt the master's time %s: %w", stamp(t),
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
	c.confirmed, c.confirmedAt = c.wall().Round(0), time.Now()
	c.prove(t)
	if c.floorNow().Sub(t) > clockTolerance && t.After(c.build) { // the master's clock has been corrected
		c.floor, c.floorAt = c.hint, c.hintAt
		c.proven = c.hint
	}
	if c.saved.After(c.proven) {
		return c.save()
	}
	return nil
}

// agreed reports whether the system clock is within clockTolerance of the latest hint.
func (c *Clock) agreed() bool { return !c.hint.IsZero() && c.skew().Abs() <= clockTolerance }

// skew returns how far the system clock is ahead of the latest hint, or 0 if there is no hint.
func (c *Clock) skew() time.Duration {
	if c.hint.IsZero() {
		return 0
	}
	return c.wall().Round(0).Sub(c.hint.Add(time.Since(c.hintAt)))
}

// Trusted reports whether the system clock is plausible: it is not behind the floor, not decades past the build time,
// and within 5 minutes of the latest hint from a master.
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

// plausible reports false if the time is decades past the build time.
func (c *Clock) plausible() bool { return c.Now().Before(c.build.Add(plausibleSpan)) }

// Date returns the time to show to users, and whether that time is known. It is the time last reported by a master or,
// if none has reported since startup, the system time unless there is evidence against it. If the time is unknown, as
// on a board without a battery that has not reached a master yet, Date returns Now.
//
// Unlike Now, Date does not follow a system clock that is ahead of a master's. It never goes back behind the proven
// time or an earlier hint: if a master restarts with its clock behind, the time becomes unknown rather than wrong.
func (c *Clock) Date() (at time.Time, known bool) {
	believed := c.Believed()
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if c.hint.IsZero() {
		return now, believed
	}
	hint := c.hint.Add(time.Since(c.hintAt))
	// Use the floor in place of the hint: it does not go back when a hint was delayed in transit.
	for _, t := range []time.Time{now, c.wall().Round(0), c.floorNow()} {
		if t.Sub(hint).Abs() <= clockTolerance {
			return t, true
		}
	}
	return now, false
}

// Save persists the latest proven time, if it has changed. Call it together with another write (a certificate or a
// plan), never from a timer.
func (c *Clock) Save() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.agreed() {
		c.prove(c.wall().Round(0))
	}
	return c.save()
}

func (c *Clock) save() error {
	if c.path == "" || c.proven.Equal(c.saved) {
		return nil
	}
	if err := writeFile(c.path, []byte(stamp(c.proven)+"\n")); err != nil {
		return fmt.Errorf("save current time: %w", err)
	}
	c.saved = c.proven
	return nil
}

const (
	// maxAbsence is how far the system clock may be ahead of the floor before it is suspect. A wrong clock is more
	// likely than a board that was off for longer than any certificate is valid.
	maxAbsence = MaxLifetime
	// readingValidity is how long another master's clock reading stays valid.
	readingValidity = 5 * time.Minute
)

// Word is the clock reading that a master sends to the other masters.
type Word struct {
	// Wall is the uncorrected system time.
	Wall time.Time
	// Sound is true if the master has no local evidence that Wall is wrong.
	Sound bool
}

// reading is a Word with the monotonic time at which it was received.
type reading struct {
	Word
	at time.Time
}

func (w reading) now() time.Time { return w.Wall.Add(time.Since(w.at)) }

// Say returns the clock reading to send to the other masters.
func (c *Clock) Say() Word {
	c.mu.Lock()
	defer c.mu.Unlock()
	return Word{Wall: c.wall().Round(0), Sound: c.sound()}
}

// sound reports whether the system clock is neither behind the floor nor, unless a time server confirms it, more than
// maxAbsence ahead of it.
func (c *Clock) sound() bool {
	wall := c.wall().Round(0)
	floor := c.floorNow()
	if wall.After(c.build.Add(plausibleSpan)) || wall.Before(floor.Add(-clockTolerance)) {
		return false
	}
	return !c.farAhead()
}

// farAhead reports whether the system clock is more than maxAbsence ahead of the floor, and no time server confirms it.
// oldestBuild is no evidence of that, because a binary without a build time may be of any later year.
func (c *Clock) farAhead() bool {
	hasEvidence := c.floor.After(oldestBuild)
	return hasEvidence && c.wall().Round(0).Sub(c.floorNow()) > maxAbsence && !c.synced()
}

// ExpectPeers records that there are other masters. Until one of them or a time server confirms the time, new
// certificates are valid from the floor, so that the others accept them even if the system clock is ahead.
func (c *Clock) ExpectPeers() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasPeers = true
}

// Confer records another master's clock reading. Two clocks that agree are considered correct. If no other master
// agrees with the local clock, Confer adopts the time of two others that agree with each other or, if the local clock
// is not sound, of any sound one. If just two sound clocks disagree, only a time server can decide, and each master
// keeps its own time.
func (c *Clock) Confer(master string, w Word) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[master] = reading{Word{w.Wall.Round(0), w.Sound}, time.Now()}
	var times []time.Time
	wall := c.wall().Round(0)
	behind := wall.Before(c.floorNow().Add(-clockTolerance))
	for id, other := range c.readings {
		switch {
		case time.Since(other.at) > readingValidity:
			delete(c.readings, id)
		case !behind && other.now().Sub(wall).Abs() <= clockTolerance:
			c.agree(wall)
			return
		case other.Sound:
			times = append(times, other.now())
		}
	}
	lean.SortFunc(times, time.Time.Compare)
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

// agree marks the system clock as confirmed.
func (c *Clock) agree(wall time.Time) {
	now := time.Now()
	c.hint, c.hintAt = wall, now
	c.confirmed, c.confirmedAt = wall, now
	c.prove(wall)
}

// follow adopts the time of other masters in place of the system clock. That time is not persisted.
func (c *Clock) follow(t time.Time) {
	now := time.Now()
	c.hint, c.hintAt = t, now
	c.confirmed, c.confirmedAt = t, now
	c.raise(t)
}

// isSuspect reports whether the system clock is far ahead of the floor and unconfirmed.
func (c *Clock) isSuspect() bool {
	return c.confirmed.IsZero() && c.farAhead()
}

// Doubt returns the reason why the system clock is not trusted, or "" if there is none.
func (c *Clock) Doubt() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	wall := c.wall().Round(0)
	floor := c.floorNow()
	switch {
	case floor.Sub(wall) > clockTolerance && wall.After(c.build):
		return fmt.Sprintf("it is %s behind the cluster's time "+
			"(if the clock is right, run `piccolo recover --clock` on a master)", span(floor.Sub(wall)))
	case c.isSuspect():
		return fmt.Sprintf("it is %d days ahead of the last verified time, "+
			"and no time server or other master confirms it", int(wall.Sub(floor).Hours()/24))
	case !c.hint.IsZero() && c.skew() > clockTolerance:
		return fmt.Sprintf("it is %s ahead of the other masters' clocks", span(c.skew()))
	case !c.hint.IsZero() && c.skew() < -clockTolerance:
		return fmt.Sprintf("it is %s behind the other masters' clocks", span(-c.skew()))
	}
	return ""
}

// span formats a duration, in days if it is long.
func span(d time.Duration) string {
	if day := 24 * time.Hour; d >= 2*day {
		return fmt.Sprintf("%d days", d/day)
	}
	return d.Round(time.Second).String()
}

// Believed reports whether the clock is reliable enough to permanently delete expired data: Doubt is empty and Trusted
// is true.
func (c *Clock) Believed() bool { return c.Doubt() == "" && c.Trusted() }

// issueFrom returns the time from which a new certificate may be valid. Every node takes NotBefore as proof that this
// time has passed, so it must not come from a suspect clock.
func (c *Clock) issueFrom() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isSuspect() || c.hasPeers && c.confirmed.IsZero() && !c.synced() {
		return c.floorNow()
	}
	return c.now()
}

// mayBeValid reports whether a certificate that expires at t may still be valid: either t is not in the past, or the
// clock is unconfirmed and the floor has not passed t.
func (c *Clock) mayBeValid(t time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.now().After(t) || c.confirmed.IsZero() && !c.floorNow().After(t)
}
