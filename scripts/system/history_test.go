//go:build lab

package system

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/store/outbox"
)

// hours is a board that returns with what happened in three hours.
type hours struct {
	*cluster
	b      *lab.Board
	master *client.HTTP
	made   []outbox.Entry
}

// hoursReturn: board3 was cut off for three hours and sends what happened meanwhile. In
// the middle its link breaks, and when it is back the daemon dies.
func (c *cluster) hoursReturn() {
	h := &hours{cluster: c, b: c.Board(3), master: c.api(c.Board(1))}
	before := c.running(h.b)
	h.b.Unplug()
	c.states(ready, isUnreachable, h.b)
	h.b.Kill(lab.Piccolo)
	c.gone(h.b)
	h.remember()
	h.allow(250)
	run(h.b)
	c.offline(h.b)
	w := c.watch("node")
	h.b.Plug()
	w.state(ready, h.b, isReady)
	c.offline(h.b)
	part := h.part(0)
	h.allow(250)
	h.part(part)
	h.b.Kill(lab.Piccolo)
	c.gone(h.b)
	h.b.Exec("nft", "delete table inet outage")
	run(h.b)
	c.online(h.b)
	c.Eventually(ready, "the master knows the three hours", func() error { return h.complete(h.known()) })
	c.same(before, c.running(h.b))
}

// allow lets the board send so many kB to masters, and then nothing any more. What it
// remembers has about 700.
func (h *hours) allow(kbytes int) {
	h.t.Helper()
	h.b.Exec("nft", fmt.Sprintf("table inet outage {}; delete table inet outage; table inet outage { chain out { type filter hook output priority 0; tcp dport 7443 quota over %d kbytes drop; }; }", kbytes))
}

// remember fills the board's outbox with three hours of entries. They do not all fit, so a gap replaces the oldest.
func (h *hours) remember() {
	h.t.Helper()
	const away, entries = 3 * time.Hour, 700 // as many as fit in one API response
	var up time.Duration
	began := time.Now().Add(-away)
	box, err := outbox.New(outbox.Options{
		Dir: onBoard(h.b, dataDir+"/outbox"), MaxBytes: 1 << 20, Boot: "an earlier boot",
		Now: func() outbox.Moment {
			up += away / entries
			return outbox.Moment{Up: up, At: began.Add(up), Trusted: true}
		},
		OnDurable: func(some []outbox.Entry) { h.made = append(h.made, some...) },
	})
	if err != nil {
		h.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(h.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- box.Run(ctx) }()
	for n := 1; n <= entries && err == nil; n++ {
		e := outbox.Entry{
			Kind: outbox.KindEvent, Topic: "Instance", Data: map[string]string{"log": strings.Repeat("x", 1900)},
			Message: "instance shop-web-1-8198aa05 is Healthy again after 3 checks, as the probe says",
		}
		switch {
		case n%100 == 0:
			e.Kind, e.Topic = outbox.KindAudit, "Audit"
			err = box.Append(ctx, e) // waits until the last hundred are on disk
			continue
		case n%10 == 0:
			e.Kind, e.Topic = outbox.KindAlert, "InstanceUnhealthy"
		}
		box.Add(e)
	}
	cancel()
	if err := errors.Join(err, <-ended); err != nil {
		h.t.Fatal(err)
	}
}

// known is what the master reports about the three hours.
func (h *hours) known() []api.Event {
	h.t.Helper()
	all, err := h.master.Events(h.t.Context(), api.EventQuery{Node: h.b.Name, Limit: api.MaxEvents})
	if err != nil {
		h.t.Fatal(err)
	}
	return slices.DeleteFunc(all.Value, func(e api.Event) bool {
		return e.Sequence < h.made[0].Sequence || e.Sequence > h.made[len(h.made)-1].Sequence
	})
}

// part waits until the master knows more than so many entries, and returns how many:
// not all.
func (h *hours) part(after int) int {
	h.t.Helper()
	var got []api.Event
	h.Eventually(ready, fmt.Sprintf("more than %d entries have come", after), func() error {
		if got = h.known(); len(got) <= after {
			return fmt.Errorf("there are %d", len(got))
		}
		return nil
	})
	if got[len(got)-1].Sequence == h.made[len(h.made)-1].Sequence {
		h.t.Fatalf("all %d entries have come over a link that does not let them through", len(got))
	}
	return len(got)
}

// complete returns an error unless each entry is reported once, in order and with its time, or is counted in a gap.
func (h *hours) complete(got []api.Event) error {
	there := map[uint64]api.Event{}
	var last, from, to, counted, missing uint64
	for _, e := range got {
		if e.Sequence <= last {
			return fmt.Errorf("entry %d comes behind %d", e.Sequence, last)
		}
		last = e.Sequence
		if e.Kind != "Gap" {
			there[e.Sequence] = e
		} else if _, err := fmt.Sscanf(e.Message, "%d entries are missing (%d to %d)", &counted, &from, &to); err != nil {
			return fmt.Errorf("gap %q: %w", e.Message, err)
		}
	}
	for _, m := range h.made {
		e, ok := there[m.Sequence]
		switch {
		case ok && (!e.At.Equal(m.At) || !strings.HasSuffix(e.Message, m.Message)):
			return fmt.Errorf("entry %d of %s is reported with the time %s: %s", m.Sequence, m.At, e.At, e.Message)
		case !ok && (m.Sequence < from || m.Sequence > to):
			return fmt.Errorf("entry %d of %d to %d is missing; the gap is from %d to %d", m.Sequence, h.made[0].Sequence, last, from, to)
		case !ok:
			missing++
		}
	}
	if missing == 0 || missing > counted {
		return fmt.Errorf("%d entries are missing, and the gap has %d", missing, counted)
	}
	return nil
}
