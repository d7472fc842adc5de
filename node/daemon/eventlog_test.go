package daemon_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
)

// TestRemembered: what happens on a sub while its master is gone, and before it is
// killed in between, is shown on the sub meanwhile and on the master afterwards,
// once and with the time that it had.
func TestRemembered(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	c.Master().Kill()
	waitMode(t, sub, "Offline", "")
	own := func() (offline []api.Event) {
		list, err := sub.API().Events(bounded(t), api.EventQuery{})
		ok(t, err)
		for _, e := range list.Value {
			if e.Kind == "Mode" && strings.HasPrefix(e.Message, "Offline") {
				offline = append(offline, e)
			}
		}
		return offline
	}
	nodetest.Eventually(t, nodetest.Patience, "the sub remembers that it is offline", func() error {
		if len(own()) == 0 {
			return errors.New("it does not")
		}
		return nil
	})
	want := own()[0]
	sub.Kill()
	sub.Restart()
	waitMode(t, sub, "Offline", "")
	if again := own(); len(again) == 0 || again[0].Sequence != want.Sequence || !again[0].At.Equal(want.At) {
		t.Errorf("after a restart %+v, before it %+v", again, want)
	}
	c.Master().Restart()
	waitMode(t, sub, "Online", "")
	nodetest.Eventually(t, nodetest.Patience, "the master knows it", func() error {
		list, err := c.Master().API().Events(bounded(t), api.EventQuery{Node: sub.Name})
		if err != nil {
			return err
		}
		found := 0
		for _, e := range list.Value {
			if e.Sequence == want.Sequence && e.Message == want.Message && e.At.Equal(want.At) {
				found++
			}
		}
		if found != 1 {
			return fmt.Errorf("it has it %d times: %+v", found, list.Value)
		}
		return nil
	})
	nodetest.Eventually(t, nodetest.Patience, "nothing waits any more", func() error {
		if self := waitMode(t, sub, "Online", ""); self.Waiting != 0 {
			return fmt.Errorf("%d wait", self.Waiting)
		}
		return nil
	})
}

// TestUnreadableHistory: a node whose card does not give back what happened on it runs
// anyway, and says so.
func TestUnreadableHistory(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	sub.Kill()
	ok(t, os.Mkdir(filepath.Join(sub.Options.DataDir, "outbox", "unreadable.log"), 0o700))
	sub.Restart()
	waitMode(t, sub, "Online", "")
	nodetest.Eventually(t, nodetest.Patience, "it says so", func() error {
		list, err := sub.API().Events(bounded(t), api.EventQuery{})
		for _, e := range list.Value {
			if strings.Contains(e.Message, "could not be read") {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("its events: %+v", list.Value))
	})
}
