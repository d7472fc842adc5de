package volumebackup

import (
	"fmt"
	"testing"
	"time"
)

func TestStateIsOKOnlyForACurrentAndConsistentBackup(t *testing.T) {
	archived := func(meta map[string]string) func(*state) {
		return func(st *state) {
			st.Archive.describe(meta)
			st.Changed = st.Archive.Inconsistent != ""
		}
	}
	for want, change := range map[string]func(*state){
		"ok":                         archived(nil),
		"ok, after a pause of 120ms": archived(map[string]string{metaPause: "120.4ms"}),
		"ok, after a pause of 42.1s": archived(map[string]string{metaPause: "42.123s"}),
		"inconsistent: its files changed while they were read, by a release before 1.1 that cannot pause a service": archived(
			map[string]string{metaChanged: "true"}),
		"waiting: its history is not ready, because no copy is current": func(st *state) {
			st.fail(fmt.Errorf("%w, because no copy is current", ErrNotReady), true, time.Now())
		},
	} {
		st := &state{Status: Status{Last: time.Unix(1e9, 0)}}
		change(st)
		if row := statusRow(st.Status); row[len(row)-1] != want {
			t.Errorf("got %q, want %q", row[len(row)-1], want)
		}
	}
}
