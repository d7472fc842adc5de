package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// known is what a follower believes of a member, from events alone.
type known struct {
	state    State
	instance string
}

// Whatever memberlist says in whatever order, a follower that has read all events believes what the view does, except
// that a death which this node's own stall may have made is not reported until it is released.
func TestFollowerAgreesWithViewAfterAnyEvents(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := newView("me")
		doubting := false
		v.stalled = func() bool { return doubting }
		f := &follower{ready: make(chan struct{}, 1), held: map[slot]Event{}}
		v.follow(f)
		reported := map[string]known{}
		said := map[string]bool{} // instances that have said goodbye
		ids := rapid.SampledFrom([]string{"a", "b", "c", "me"})
		instances := rapid.SampledFrom([]string{"1", "2"})
		t.Repeat(map[string]func(*rapid.T){
			"alive": func(t *rapid.T) {
				instance := instances.Draw(t, "instance")
				raw, err := Meta{Instance: instance}.Encode()
				if err != nil {
					t.Fatal(err)
				}
				id := ids.Draw(t, "id")
				v.alive(id, Options{}.Bind, raw)
				for i := range 2 { // an instance that another has followed does not come back
					if other := fmt.Sprint(i + 1); other != instance {
						delete(said, id+other)
					}
				}
			},
			"gone": func(t *rapid.T) { v.gone(ids.Draw(t, "id")) },
			"goodbye": func(t *rapid.T) {
				id, instance := ids.Draw(t, "id"), instances.Draw(t, "instance")
				if v.goodbye(id, instance) {
					said[id+instance] = true
				}
			},
			"stall":   func(t *rapid.T) { doubting = rapid.Bool().Draw(t, "stalled") },
			"release": func(t *rapid.T) { v.release(ids.Draw(t, "id")) },
			"": func(t *rapid.T) {
				for e, ok := f.next(); ok; e, ok = f.next() {
					if e.Kind == Died && said[e.Member.ID+e.Member.Meta.Instance] {
						t.Fatalf("%s has said goodbye and is reported dead", e.Member.ID)
					}
					reported[e.Member.ID] = known{e.Member.State, e.Member.Meta.Instance}
				}
				for _, m := range v.list() {
					held := v.members[m.ID].held
					if m.ID == "me" || held && (m.State != Lost || reported[m.ID].state != Alive) {
						t.Fatalf("%s is %s, held back: %v, reported as %s", m.ID, m.State, held, reported[m.ID].state)
					}
					if want := (known{m.State, m.Meta.Instance}); !held && reported[m.ID] != want {
						t.Fatalf("%s is %v, and reported as %v", m.ID, want, reported[m.ID])
					}
				}
			},
		})
	})
}

// Views that differ are exchanged at once per second at most, the same pair of views again only after half a minute, and
// equal ones never.
func TestViewExchangesAreRateLimited(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var d difference
		beats := rapid.SampledFrom([]time.Duration{0, spreading}).Draw(t, "beats")
		views := rapid.Uint64Range(1, 3)
		var last [2]uint64
		done := false
		for range rapid.IntRange(1, 30).Draw(t, "beats heard") {
			pair := [2]uint64{views.Draw(t, "mine"), views.Draw(t, "theirs")}
			due := d.due(pair[0], pair[1], beats)
			switch {
			case due && (pair[0] == pair[1] || done):
				t.Fatalf("%v exchanged again at once after %v", pair, last)
			case due && beats < spreading:
				t.Fatalf("%v exchanged before the news had time to spread", pair)
			case due:
				last, done = pair, true
			}
		}
	})
}

// The broken links are a sorted set of bounded size, and each change is reported to the caller.
func TestBrokenLinksStaySortedAndBounded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := links{wake: make(chan struct{}, 1)}
		model := map[string]bool{}
		for range rapid.IntRange(0, 100).Draw(t, "changes") {
			id, broken := fmt.Sprint("n-", rapid.IntRange(0, maxBroken+4).Draw(t, "id")), rapid.Bool().Draw(t, "broken")
			want := model[id] != broken && (!broken || len(model) < maxBroken)
			if got := l.set(id, broken); got != want {
				t.Fatalf("set %s to %v: news %v, want %v", id, broken, got, want)
			}
			if want && broken {
				model[id] = true
			} else if want {
				delete(model, id)
			}
			all := l.all()
			if !slices.IsSorted(all) || len(all) != len(model) || slices.ContainsFunc(all, func(id string) bool { return !model[id] }) {
				t.Fatalf("%v, want %v", all, model)
			}
		}
	})
}
