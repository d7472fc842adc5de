package op

import (
	"math"
	"testing"
)

func TestBytesUsesBinaryUnits(t *testing.T) {
	for n, want := range map[Bytes]string{1023: "1023 bytes", 1536: "1.5 KiB", 1<<20 - 1: "1.0 MiB", 1 << 30: "1.0 GiB", math.MaxInt64: "8.0 EiB"} {
		if got := n.String(); got != want {
			t.Errorf("%d: got %s, want %s", n, got, want)
		}
	}
}
