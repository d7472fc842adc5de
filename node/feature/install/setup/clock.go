package setup

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/pki"
)

// clockSlack is the largest offset from the master's clock that a join leaves uncorrected. It is above the precision of
// the Date header and below the limit of the join gate.
const clockSlack = time.Minute

// SetSystemClock sets the system clock. It is intended for JoinOptions.SetClock.
func SetSystemClock(t time.Time) error {
	tv := unix.NsecToTimeval(t.UnixNano())
	return unix.Settimeofday(&tv)
}

// adoptClock sets the clock to the time of an authenticated master.
func (o JoinOptions) adoptClock(own, master time.Time) error {
	if o.SetClock == nil || master.Sub(own).Abs() <= clockSlack || master.Before(o.BuildTime) {
		return nil
	}
	if err := o.SetClock(master); err != nil {
		return fmt.Errorf("set the clock to the master's time: %w", err)
	}
	o.Progress("the clock was set to the master's time, "+master.UTC().Format(time.DateTime)+" UTC", true)
	return nil
}

// catchUp reports whether to retry a master whose certificate is not yet valid by this board's clock. If so, it
// advances the join's clock to NotBefore: the cluster's CA signed that time, so it has passed.
func (e *enrolment) catchUp(err error) bool {
	var wrong *pki.ClockError
	if e.opts.SetClock == nil || !errors.As(err, &wrong) || !wrong.Now.Before(wrong.NotBefore) {
		return false
	}
	e.clock.Raise(wrong.NotBefore)
	return true
}
