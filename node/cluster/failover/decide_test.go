package failover

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// documented parses the table of a master's automatic actions in docs/dev/recovery.md. It returns the actions,
// keyed by the first two columns.
func documented(t *testing.T) map[string]Action {
	t.Helper()
	page, err := os.ReadFile("../../../docs/dev/recovery.md")
	if err != nil {
		t.Fatal(err)
	}
	words := map[string]Action{"uses": Use, "follows": Follow, "rebuilds": Rebuild, "waits": Wait}
	out := map[string]Action{}
	for _, row := range regexp.MustCompile(`(?m)^\| (.+) \| (.+) \| \*\*(\w+)\*\*`).FindAllStringSubmatch(string(page), -1) {
		out[row[1]+" | "+row[2]] = words[row[3]]
	}
	return out
}

func TestDecideMatchesTheManual(t *testing.T) {
	t.Parallel()
	second := workload.FirstEpoch().Next("n-2", "recovered on two", time.Unix(1e9, 0), 0, 0)
	left := Left{Source: "own database", Revision: 40, Lost: "nothing", OnlyVoter: true}
	voter := left
	voter.OnlyVoter = false
	nothing := Left{Lost: "all is damaged"}
	one, two := []string{"10.0.0.2:7443"}, []string{"10.0.0.2:7443", "10.0.0.3:7443"}
	leads, newer := []Answer{{Address: one[0], Leads: true}}, []Answer{{Address: one[0], Epoch: second, Leads: true}}
	knows := func(revision int64) []Answer { return []Answer{{Address: one[0], Revision: revision}} }
	table := documented(t)
	tested := map[string]bool{}
	for name, tt := range map[string]struct {
		row    string // of the documented table
		facts  Facts
		reason string
	}{
		"all healthy":                         {"Intact | Leading or gone", Facts{Others: two, Answers: leads}, ""},
		"all others are gone":                 {"Intact | Leading or gone", Facts{Others: two}, ""},
		"in the newest epoch":                 {"Intact | Leading or gone", Facts{Epoch: second, StoreEpoch: 2}, ""},
		"the disk is full, no leader":         {"Intact | Leading or gone", Facts{Full: "no space", Others: two}, ""},
		"the disk is full":                    {"Intact, disk full | Leading", Facts{Full: "no space", Answers: leads}, "no space"},
		"a newer epoch leads":                 {"From an older epoch | Leading the newest epoch", Facts{Epoch: second, StoreEpoch: 1, Answers: newer}, ""},
		"a newer epoch is lost":               {"From an older epoch | Not leading the newest epoch", Facts{Epoch: second, StoreEpoch: 1, Others: two}, "`piccolo recover`"},
		"the others lead in an older epoch":   {"From an older epoch | Not leading the newest epoch", Facts{Epoch: second, StoreEpoch: 1, Answers: leads}, "`piccolo recover`"},
		"damaged in an older epoch":           {"From an older epoch | Not leading the newest epoch", Facts{Epoch: second, StoreEpoch: 1, Damage: "bad page", Left: left}, "`piccolo recover`"},
		"damaged":                             {"Damaged | Leading", Facts{Damage: "bad page", Answers: leads, Others: two, Left: left}, ""},
		"the standby knows more":              {"Damaged, only voter | A standby with newer data", Facts{Damage: "bad page", Others: one, Left: left, Answers: knows(41), Waited: time.Hour}, "will take over"},
		"the standby may still answer":        {"Damaged, only voter | A standby with newer data", Facts{Damage: "bad page", Others: one, Left: left, Waited: StandbyTimeout - 1}, "which may have newer data"},
		"a damaged standby":                   {"Damaged, one of several voters | Not leading", Facts{Damage: "bad page", Others: one, Left: voter, Answers: knows(41)}, "waiting for the other masters"},
		"alone":                               {"Damaged, only voter | Behind or gone", Facts{Damage: "bad page", Left: left}, "revision 40"},
		"the standby knows less":              {"Damaged, only voter | Behind or gone", Facts{Damage: "bad page", Others: one, Left: left, Answers: knows(39)}, ""},
		"the standby does not answer":         {"Damaged, only voter | Behind or gone", Facts{Damage: "bad page", Others: one, Left: left, Waited: StandbyTimeout}, ""},
		"no new store could be made long ago": {"Damaged, only voter | Behind or gone", Facts{Damage: "bad page", Left: left, Failed: true, Waited: RebuildPause}, ""},
		"one of three":                        {"Damaged, one of several voters | Not leading", Facts{Damage: "bad page", Others: two, Left: voter, Waited: time.Hour}, "waiting for the other masters"},
		"one of two":                          {"Damaged, one of several voters | Not leading", Facts{Damage: "bad page", Others: one, Left: voter, Waited: time.Hour}, "waiting for the other masters"},
		"never had the others' data":          {"Damaged, one of several voters | Not leading", Facts{Damage: "not joined", Others: one, Joining: true, Left: left, Waited: time.Hour}, "waiting to rejoin"},
		"nothing is left, others are there":   {"Unreadable | Not leading", Facts{Damage: "bad page", Others: two, Left: nothing}, "waiting for the other masters"},
		"nothing is left, alone":              {"Unreadable | Not leading", Facts{Damage: "bad page", Left: nothing}, "restore a backup"},
		"no new store could be made just now": {"Damaged, rebuild failed | Not leading", Facts{Damage: "bad page", Left: left, Failed: true, Waited: RebuildPause - 1}, "retrying"},
	} {
		tested[tt.row] = true
		want, ok := table[tt.row]
		got := tt.facts.Decide()
		if !ok || got.Action != want || !strings.Contains(got.Reason, tt.reason) {
			t.Errorf("%s: %s (%s), want %q (%s), as docs/dev/recovery.md says of %q", name, got.Action, got.Reason, want, tt.reason, tt.row)
		}
		if (got.Action == Use) != (tt.facts.Obstacle() == "") {
			t.Errorf("%s: %s, though its obstacle is %q", name, got.Action, tt.facts.Obstacle())
		}
	}
	for row := range table {
		if !tested[row] {
			t.Errorf("docs/recovery.md has %q, which no case is of", row)
		}
	}
}

// Recovery never splits a working cluster. An operator can decide when the masters cannot.
func TestRecoveryNeverSplitsAWorkingCluster(t *testing.T) {
	t.Parallel()
	second := workload.FirstEpoch().Next("n-2", "recovered on two", time.Unix(1e9, 0), 0, 0)
	third := workload.FirstEpoch().Next("n-3", "recovered on three", time.Unix(1e9, 0), 0, 0)
	leads := func(e workload.Epoch) []Answer { return []Answer{{Address: "10.0.0.2:7443", Epoch: e, Leads: true}} }
	silent := []Answer{{Address: "10.0.0.2:7443"}}
	left := Left{Source: "own database"}
	for name, tt := range map[string]struct {
		facts  Facts
		refuse string // part of the reason, empty for none
	}{
		"a majority answers":                 {Facts{Majority: true, Answers: silent}, "the masters have a quorum"},
		"the others are lost":                {Facts{}, ""},
		"another one is left":                {Facts{Answers: silent}, ""},
		"only this one does not hear them":   {Facts{Answers: leads(workload.Epoch{})}, "is cut off from it"},
		"a newer epoch leads":                {Facts{Disputed: true, Majority: true, Answers: leads(second)}, "is cut off from it"},
		"nodes follow an epoch that is lost": {Facts{Disputed: true, Majority: true, Answers: leads(workload.Epoch{})}, ""},
		"two histories":                      {Facts{Disputed: true, Majority: true, Epoch: second, Answers: leads(third)}, ""},
		"it comes back by itself":            {Facts{Away: true, Left: left, Answers: leads(second)}, "will rejoin it automatically"},
		"it can use what is left":            {Facts{Away: true, Left: left, Answers: silent}, ""},
		"nothing is left":                    {Facts{Away: true, Left: Left{Lost: "all is damaged"}}, "all is damaged"},
	} {
		if got := tt.facts.RecoveryRefusal(); (got.Reason != "") != (tt.refuse != "") || !strings.Contains(got.Reason, tt.refuse) || (got.Reason != "") != (got.Hint != "") {
			t.Errorf("%s: %+v, want %q", name, got, tt.refuse)
		}
	}
}
