//go:build !race

// One caller writes and reads megabytes here: the race detector would only make that slow.

package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/host/runtest"
)

// Whatever is added, acknowledged, lost by the masters, restarted and
// evicted, each entry that was durable is there once or lies in a gap, in order, and no
// number comes twice.
func TestDurableEntriesAppearOnceOrInAGap(t *testing.T) {
	runtest.Slow(t)
	rapid.Check(t, func(rt *rapid.T) {
		d := &faultyDisk{}
		r := newRig(t, func(o *Options) { o.disk = d })
		defer func() { r.stop() }()
		said := map[uint64]string{} // sequence → message, of durable entries
		acked, last := uint64(0), uint64(0)
		rt.Repeat(map[string]func(*rapid.T){
			"add": func(rt *rapid.T) {
				kind := rapid.SampledFrom([]Kind{KindEvent, KindEvent, KindEvent, KindAlert, KindAudit}).Draw(rt, "kind")
				for n := range rapid.IntRange(1, 40).Draw(rt, "count") {
					message := fmt.Sprintf("%d %d %s", last, n, strings.Repeat("x", rapid.SampledFrom([]int{0, 100, 2000}).Draw(rt, "size")))
					if err := r.b.Append(context.Background(), Entry{Kind: kind, Message: message}); err != nil {
						rt.Fatal(err)
					}
					sequence := r.b.Stats().Last
					if sequence <= last {
						rt.Fatalf("sequence %d behind %d", sequence, last)
					}
					last = sequence
					said[sequence] = message
				}
			},
			"ack": func(rt *rapid.T) {
				got, err := r.b.Range(acked, rapid.IntRange(1, 64<<10).Draw(rt, "bytes"))
				if err != nil {
					rt.Fatal(err)
				}
				if len(got) > 0 {
					acked = got[len(got)-1].Sequence
					r.b.Ack(acked)
				}
			},
			"restart": func(rt *rapid.T) { r.reopen(); r.b.Resume(acked, bootOne); r.b.Ack(acked) },
			"restore": func(rt *rapid.T) {
				acked = rapid.Uint64Range(0, acked).Draw(rt, "known")
				r.b.Resume(acked, bootOne)
			},
			"full": func(rt *rapid.T) {
				d.set(syscall.ENOSPC, true)
				err := r.add(KindAudit, "full")
				d.set(nil, false)
				if !errors.Is(err, ErrNotDurable) {
					rt.Fatal(err)
				}
				if err := r.add(KindEvent, "room"); err != nil {
					rt.Fatal(err)
				}
				last = r.b.Stats().Last
				said[last-1], said[last] = "full", "room"
			},
			"": func(rt *rapid.T) {
				seen := map[uint64]bool{}
				for after := acked; ; {
					got, err := r.b.Range(after, 100<<10)
					if err != nil {
						rt.Fatal(err)
					}
					if len(got) == 0 {
						break
					}
					for _, e := range got {
						if e.Sequence <= after {
							rt.Fatalf("%d behind %d", e.Sequence, after)
						}
						after = e.Sequence
						if e.Gap != nil {
							for n := e.Gap.From; n <= e.Gap.To; n++ {
								seen[n] = true
							}
							continue
						}
						if said[e.Sequence] != e.Message {
							rt.Fatalf("%d is %q, want %q", e.Sequence, e.Message, said[e.Sequence])
						}
						seen[e.Sequence] = true
					}
				}
				for n := acked + 1; n <= last; n++ {
					if !seen[n] {
						rt.Fatalf("entry %d is missing without a gap entry; %d acknowledged, %d last", n, acked, last)
					}
				}
				if s := r.b.Stats(); s.Bytes > r.opts.MaxBytes+int64(r.opts.SegmentBytes) {
					rt.Fatalf("%d bytes", s.Bytes)
				}
			},
		})
	})
}
