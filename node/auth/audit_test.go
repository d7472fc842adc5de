package auth

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestAuditChainDetectsTampering: a chain of any texts is whole after it was stored, and no entry can go or change unseen.
func TestAuditChainDetectsTampering(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var head AuditHead
		var entries []AuditEntry
		for _, text := range rapid.SliceOfN(rapid.SliceOf(rapid.Byte()), 1, 8).Draw(t, "resources") {
			var e, read AuditEntry
			e, head = head.Append(AuditEntry{At: time.Now().In(time.FixedZone("", 3600)), Resource: string(text), Outcome: OutcomeOK})
			stored, _ := json.Marshal(e)
			if err := json.Unmarshal(stored, &read); err != nil {
				t.Fatal(err)
			}
			entries = append(entries, read)
		}
		if v := head.Verify(entries); len(v.Problems) > 0 || v.First != 1 || int(v.Last) != len(entries) {
			t.Fatalf("Verify = %+v, want entries 1 to %d without problems", v, len(entries))
		}
		i := rapid.IntRange(0, len(entries)-1).Draw(t, "the entry that is harmed")
		switch harm := rapid.SampledFrom([]string{"removed", "changed", "replaced", "doubled"}).Draw(t, "harm"); harm {
		case "removed":
			entries = slices.Delete(entries, i, i+1)
		case "doubled":
			entries = slices.Insert(entries, i, entries[i])
		default:
			if entries[i].Principal = "somebody else"; harm == "replaced" {
				entries[i].Hash = entries[i].sum()
			}
		}
		if v := head.Verify(entries); len(v.Problems) == 0 {
			t.Fatal("nothing is seen")
		}
	})
}
