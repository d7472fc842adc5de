package setup

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/pki"
)

// clockSlack is how far a board's clock may be from the master's before a join sets it:
// above what the answer's Date is exact to, below what the join gate refuses.
const clockSlack = time.Minute

// SetSystemClock is for JoinOptions.SetClock.
func SetSystemClock(t time.Time) error {
	tv := unix.NsecToTimeval(t.UnixNano())
	return unix.Settimeofday(&tv)
}

// adoptClock takes the time of a master that has proven to be one.
func (o JoinOptions) adoptClock(own, master time.Time) error {
	if o.SetClock == nil || master.Sub(own).Abs() <= clockSlack || master.Before(o.BuildTime) {
		return nil
	}
	if err := o.SetClock(master); err != nil {
		return fmt.Errorf("set the clock to the master's time: %w", err)
	}
	o.Progress("the clock is set to the master's time, "+master.UTC().Format(time.DateTime)+" UTC", true)
	return nil
}

// catchUp reports whether a master is worth another try that was refused because its certificate
// begins after this board's time. The cluster's CA has signed that moment, so it has passed.
func (e *enrolment) catchUp(err error) bool {
	var wrong *pki.ClockError
	if e.opts.SetClock == nil || !errors.As(err, &wrong) || !wrong.Now.Before(wrong.NotBefore) {
		return false
	}
	e.clock.Raise(wrong.NotBefore)
	return true
}
