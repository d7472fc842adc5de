package doubling

import (
	"math"
	"testing"
	"time"
)

func TestDelayDoublesUpToItsLimit(t *testing.T) {
	for _, c := range []struct {
		limit time.Duration
		n     int
		want  time.Duration
	}{
		{time.Minute, 0, 2 * time.Second},
		{time.Minute, 4, 32 * time.Second},
		{time.Minute, 5, time.Minute},
		{time.Minute, math.MaxInt, time.Minute},
		{time.Second, 0, time.Second},
		{0, 6, 128 * time.Second},
		{0, 100, math.MaxInt64},
	} {
		if got := Nth(2*time.Second, c.limit, c.n); got != c.want {
			t.Errorf("Nth(2s, %v, %d) = %v, want %v", c.limit, c.n, got, c.want)
		}
	}
}
