package placement_test

import (
	"cmp"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
)

// TestReasonsHideOtherApps covers the wording of earlier releases, and reasons that must stay whole. A test of package
// runner covers the current wording.
func TestReasonsHideOtherApps(t *testing.T) {
	for text, want := range map[string]string{
		"network piccolo-shop-net changes when app zoo has left it":     "network piccolo-shop-net changes when another app has left it",
		"waits for zoo-cat-1-0123abcd to end, which holds port 80/tcp":  "waits for another instance to end, which holds port 80/tcp",
		"waits for zoo-cat-1-0123abcd to end, which may hold a device":  "waits for another instance to end, which may hold a device",
		"a: /dev/i2c-1 is taken by zoo-cat-n-01ab-0123abcd; b: is lost": "a: /dev/i2c-1 is taken; b: is lost",

		"waiting for db to be healthy":     "",
		"waits for db to end successfully": "",
		"name shop-web-1-0123abcd is in use by a container that this cluster does not manage": "",
	} {
		if got, want := placement.WithoutOtherApps(text), cmp.Or(want, text); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// checkPendingFields checks that the code and marks of each pending instance agree with what format 2 reads from the
// text.
func checkPendingFields(t *testing.T, s *sim) {
	t.Helper()
	for _, i := range s.last.Pending {
		if got, want := i.Why().WithoutOthers().Plain, placement.WithoutOtherApps(i.Reason); got != want {
			t.Errorf("the marks leave %q, want %q", got, want)
		}
		if want := (workload.InstanceStatus{Reason: i.Reason}).Why().Code; i.ReasonCode != want {
			t.Errorf("%q has the code %q, want %q", i.Reason, i.ReasonCode, want)
		}
	}
}
