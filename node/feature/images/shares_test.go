package images

import (
	"fmt"
	"testing"
	"time"
)

func sharerOf(n int) Sharer {
	return Sharer{ID: fmt.Sprintf("n%d", n), Name: fmt.Sprintf("board%d", n), Address: fmt.Sprintf("10.0.0.%d:7443", n)}
}

func namesOf(list []Sharer) (out []string) {
	for _, s := range list {
		out = append(out, s.ID)
	}
	return out
}

// The first node of a place uses the uplink. Each node serves a few later ones, and none is sent to a node that waits
// for it.
func TestLaterNodesFetchFromEarlierOnes(t *testing.T) {
	c := &clock{now: time.Now()}
	s := NewShares()
	s.now = func() time.Time { return c.now }
	ask := func(place string, n int, not ...string) string {
		return fmt.Sprint(namesOf(s.Ask(place, "d", sharerOf(n), not)))
	}
	for n, want := range []string{"[]", "[n0]", "[n0 n1]", "[n0 n1 n2]", "[n1 n2 n3]", "[n1 n2 n3]", "[n1 n2 n3]", "[n2 n3 n4]"} {
		if got := ask("home", n); got != want {
			t.Errorf("node %d is sent to %s, want %s", n, got, want)
		}
	}
	for _, x := range []struct{ what, got, want string }{
		{"the first, again", ask("home", 0), "[]"},
		{"the second, again", ask("home", 1), "[n0]"},
		{"without whom it does not reach", ask("home", 1, "n0"), "[]"},
		{"another place", ask("cabin", 9), "[]"},
	} {
		if x.got != x.want {
			t.Errorf("%s: %s, want %s", x.what, x.got, x.want)
		}
	}
	if got := s.Ask("shed", "d", Sharer{ID: "mute"}, nil); len(got) > 0 {
		t.Errorf("sources for node mute = %v, want none", got)
	}
	if got := ask("shed", 1); got != "[]" {
		t.Errorf("a node without a door is named: %s", got)
	}
	c.pass(shareLife)
	if got := ask("home", 20); got != "[]" {
		t.Errorf("after a day: %s", got)
	}
	for n := range maxShares + 10 {
		s.Ask(fmt.Sprint(n), "d", sharerOf(1), nil)
	}
	if len(s.all) > maxShares {
		t.Errorf("%d blobs are remembered", len(s.all))
	}
}
