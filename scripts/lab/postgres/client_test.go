package postgres

import (
	"slices"
	"testing"
	"time"
)

func TestOverlapsFindsASecondWriter(t *testing.T) {
	a, b, restarted := Server{"a", time.Unix(1, 0)}, Server{"b", time.Unix(2, 0)}, Server{"a", time.Unix(3, 0)}
	sent := func(s Server, at int64) Commit { return Commit{ID: at, Server: s, Sent: time.Unix(at, 0)} }
	for name, c := range map[string]struct{ commits, want []Commit }{
		"failover and back":   {[]Commit{sent(a, 1), sent(b, 2), sent(restarted, 3)}, nil},
		"late acknowledgment": {[]Commit{sent(a, 1), sent(b, 3), sent(a, 2), sent(b, 4)}, nil},
		"two writers":         {[]Commit{sent(a, 1), sent(b, 2), sent(a, 3), sent(b, 4)}, []Commit{sent(a, 3)}},
	} {
		if got := Overlaps(c.commits); !slices.Equal(got, c.want) {
			t.Errorf("%s: overlaps %v, want %v", name, got, c.want)
		}
	}
}
