package daemon_test

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/daemon/nodetest"
)

// The events of an offline sub survive its restart, and later reach the master once, with their original time.
func TestOfflineEventsReachTheMasterOnce(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	sub := c.Node(1)
	c.Master().Kill()
	waitMode(t, sub, "Offline", "")
	isOffline := func(e api.Event) bool { return e.Kind == "Mode" && strings.HasPrefix(e.Message, "Offline") }
	firstOffline := func() api.Event {
		all := waitEvents(t, sub, "it went offline", func(all []api.Event) bool { return slices.ContainsFunc(all, isOffline) })
		return all[slices.IndexFunc(all, isOffline)]
	}
	want := firstOffline()
	sub.Kill()
	sub.Restart()
	waitMode(t, sub, "Offline", "")
	if again := firstOffline(); again.Sequence != want.Sequence || !again.At.Equal(want.At) {
		t.Errorf("after a restart %+v, before it %+v", again, want)
	}
	c.Master().Restart()
	waitMode(t, sub, "Online", "")
	eventually(t, "the master knows it", func() error {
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
			return fmt.Errorf("found %d matches, want 1: %+v", found, list.Value)
		}
		return nil
	})
	waitStatus(t, sub, "an empty outbox", func(s api.Status) bool { return s.Self.Mode == "Online" && s.Self.Waiting == 0 })

	// A node starts even if its event log is unreadable, and reports that.
	sub.Kill()
	ok(t, os.Mkdir(sub.Path("outbox", "unreadable.log"), 0o700))
	sub.Restart()
	waitMode(t, sub, "Online", "")
	waitEvent(t, sub, "Outbox", "could not be read")
}
