package transfer

import "testing"

func TestReplacedFilesExpireExceptTheNewest(t *testing.T) {
	for name, c := range map[string]struct {
		newer int
		bytes int64
		want  bool
	}{
		"the newest, however large": {newer: 0, bytes: keptBytes + 1, want: false},
		"at both limits":            {newer: keptDeliveries - 1, bytes: keptBytes, want: false},
		"too large":                 {newer: 1, bytes: keptBytes + 1, want: true},
		"too many":                  {newer: keptDeliveries, want: true},
	} {
		if got := replacedExpired(c.newer, c.bytes); got != c.want {
			t.Errorf("%s: replacedExpired = %t, want %t", name, got, c.want)
		}
	}
}
