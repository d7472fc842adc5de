//go:build lab && long

package system

import (
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// Boards without a clock battery boot with their old time, which a time server corrects once the daemons run.
func TestClusterWorksAfterMonthsWithoutPower(t *testing.T) {
	const absence = 120 * 24 * time.Hour
	for _, masters := range []int{1, 3} {
		t.Run(fmt.Sprint(masters, " masters"), func(t *testing.T) {
			c := start(t, lab.Up(t, masters+1, lab.Options{}), masters+1)
			c.promoted(c.Boards()[:masters]...)
			for _, b := range c.Boards() {
				b.Clock(absence)
			}
			corrected := time.Now()
			for _, b := range c.Boards() {
				c.Eventually(ready, b.Name+" has the new time and a valid certificate", func() error {
					return c.renewedAfter(b, corrected.Add(absence))
				})
			}
			t.Logf("all nodes renewed their certificates within %s", time.Since(corrected).Round(time.Second))

			// Only new connections show whether the nodes accept each other.
			for _, b := range c.Boards()[1:] {
				b.Unplug()
				c.states(ready, isUnreachable, b)
				b.Plug()
				c.states(ready, isReady, b)
			}
			c.piccolo(c.Board(1), ok(), "node label board2 seen=yes")
		})
	}
}

// renewedAfter returns an error unless a node's time has reached at, and its certificate is valid then.
func (c *cluster) renewedAfter(b *lab.Board, at time.Time) error {
	status, err := c.api(b).Status(c.t.Context())
	if err != nil {
		return err
	}
	self := status.Value.Self
	if self.Now.Before(at) || self.CertificateExpires.Before(self.Now) {
		return fmt.Errorf("its time is %s, and its certificate expires at %s", self.Now, self.CertificateExpires)
	}
	return nil
}
