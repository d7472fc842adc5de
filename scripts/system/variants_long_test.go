//go:build lab && long

package system

import (
	"errors"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// These are slow variants of tests that run on every change.

func TestImagesWithPodman5(t *testing.T) { testImages(t, "trixie") }

// TestStandbyRenumbered: a master, its standby and a sub come back elsewhere.
func TestStandbyRenumbered(t *testing.T) {
	t.Parallel()
	c := startAnywhere(t, lab.Up(t, 3, lab.Options{}))
	all := c.Boards()
	c.promoted(all[:2]...)
	follows := func(c *cluster) { c.shows(all[0], "status", "can tolerate the loss of its standby") }
	follows(c)
	c.chapter("after a power cut", func(c *cluster) {
		c.blackout(all, "10.77.0.51", "10.77.0.52", "10.77.0.53")
		c.whole("blackout", all...)
		follows(c)
	})
	c.chapter("with each other's addresses", func(c *cluster) {
		c.blackout(all, "10.77.0.52", "10.77.0.51", "10.77.0.53")
		c.whole("exchanged", all...)
		follows(c)
	})
	c.chapter("the standby leads a new epoch, and the old master comes back at an unknown address", func(c *cluster) {
		old, next := all[0], all[1]
		old.PowerCut()
		c.Eventually(ready, "the standby takes over", func() error {
			if out := next.Do("piccolo", "recover", "--yes"); out.Code != 0 {
				return errors.New(out.Err)
			}
			return nil
		})
		c.serves(next, 2)
		c.blackout(all, "10.77.0.61", "10.77.0.62", "10.77.0.63")
		began := time.Now()
		c.serves(next, 2)
		c.serves(old, 2)
		c.t.Logf("the old master serves as standby after %v", time.Since(began).Round(100*time.Millisecond))
		c.whole("epoch", all...)
	})
}
