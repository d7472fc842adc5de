package master

import (
	"fmt"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// TestNoBackupBesideTheKey: another sub holds the backup in the place of one that refuses
// it.
func TestNoBackupBesideTheKey(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	boards := map[string]*board{}
	for _, name := range []string{"kitchen", "roof", "cellar"} {
		b := c.ready(name)
		boards[b.id] = b
	}
	first := boards[c.backupHolders()[0]]
	r := first.report()
	r.Alerts = []workload.Alert{{ID: "k-" + first.id, Kind: "Readiness/" + backuprecord.RecoveryKeyCheck, Node: first.id, Severity: workload.SeverityWarning, Message: "the recovery key lies on this board"}}
	first.send(r)
	eventually(t, "the two others are to hold it", func() string {
		if got := c.backupHolders(); len(got) != 2 || slices.Contains(got, first.id) {
			return fmt.Sprint(got)
		}
		return ""
	})
}
