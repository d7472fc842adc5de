package validate

import (
	"fmt"
	"strings"
	"testing"
	"unicode"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
)

func TestOwnLabelsAreKept(t *testing.T) {
	c := workload.Container{Labels: map[string]string{workload.LabelApp: "shop", workload.LabelService: "web"}}
	for i := range 100 {
		c.Labels[fmt.Sprint("com.example.", i)] = "x"
	}
	tidyContainer(&c)
	if len(c.Labels) != maxContainerLabels || c.Labels[workload.LabelApp] != "shop" || c.Labels[workload.LabelService] != "web" {
		t.Errorf("%d labels were kept: %v", len(c.Labels), c.Labels)
	}
}

// Whatever comes, what is kept is short, printable and stays the
// same when it comes again.
func TestTidyIsShortPrintableAndIdempotent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		in := string(rapid.SliceOf(rapid.Byte()).Draw(t, "in")) + rapid.String().Draw(t, "text")
		limit := rapid.IntRange(1, 64).Draw(t, "limit")
		out := tidy(in, limit)
		if len(out) > limit || strings.ContainsFunc(out, unicode.IsControl) || tidy(out, limit) != out {
			t.Fatalf("%q became %q", in, out)
		}
	})
	if got := tidy("Küche läuft", maxString); got != "Küche läuft" {
		t.Errorf("an honest text became %q", got)
	}
}

func TestLoopbackAndPrivateAddressesAreValid(t *testing.T) {
	for _, ip := range []string{"127.0.0.1", "10.0.0.2", "fd00::2", "::1"} {
		if err := validAddress("ip_address", ip); err != nil {
			t.Errorf("validAddress(%s) = %v, want nil", ip, err)
		}
	}
}
