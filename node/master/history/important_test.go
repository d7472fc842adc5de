package history

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
)

// TestErrorsOutliveChatter, but not for ever the same one.
func TestErrorsOutliveChatter(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.writing.Lock()
	c.kept = 2 * historyBatch
	c.writing.Unlock()
	b, random, sequence := c.join("board"), rand.New(rand.NewPCG(1, 1)), uint64(0)
	entry := func(severity workload.Severity, message string) workload.Past {
		sequence++
		return workload.Past{Sequence: sequence, At: time.Unix(1e9+int64(sequence), 0), Trusted: true, Kind: workload.PastEvent, Severity: string(severity), Message: message}
	}
	first := []workload.Past{entry(workload.SeverityInfo, "early chatter"), entry(workload.SeverityError, "the card fails")}
	for range 10 {
		first = append(first, entry(workload.SeverityError, "web is BackOff"))
	}
	b.send("log", false, first...)
	for range 12 {
		var chatter []workload.Past
		for range 400 {
			chatter = append(chatter, entry(workload.SeverityInfo, fmt.Sprint(random.Uint64(), random.Uint64(), random.Uint64())))
		}
		b.send("log", false, chatter...)
	}
	all, err := c.Events(t.Context(), "board", time.Time{}, 100_000)
	if err != nil {
		t.Fatal(err)
	}
	var oldest []string
	for _, e := range all[:4] {
		oldest = append(oldest, e.Message)
	}
	if got := strings.Join(oldest, ", "); got != "the card fails, web is BackOff, web is BackOff, web is BackOff" || all[4].Sequence < 400 {
		t.Errorf("the oldest of %d are %s, and number %d", len(all), got, all[4].Sequence)
	}
}
