package paths

import (
	"strings"
	"testing"
)

func TestMessageIsRelayedWholeOrRejected(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]string{
		"p\x03n-1s{}": "n-1 s{}", "p\x03n-1s": "n-1 s",
		"p\x03n-1a{\"from\":\"n-2\"}": "", "": "", "p": "", "p\x03": "", "p\x03n-": "", "p\x03n-1": "", "p\x03n-1p\x03n-2s": "", "p\x03n-1w{}": "", "s\x03n-1s": "", "p\xffn-1s": "",
		"p\xfe" + strings.Repeat("n", 300): "", "p\xff" + strings.Repeat("n", 255) + "s": strings.Repeat("n", 255) + " s",
	} {
		id, rest, err := passed([]byte(message))
		if got := id + " " + string(rest); (err == nil) != (want != "") || err == nil && got != want {
			t.Errorf("passed(%q) = %q, %v, want %q (an error if empty)", message, got, err, want)
		}
	}
}
