package rules

import (
	"context"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
)

// olderMaster counts the runs of a master of format 4. If interruption is set, a newer master answers with it first.
type olderMaster struct {
	interruption error
	runs         int
}

func (m *olderMaster) Do(_ context.Context, _, path string, _, _ any) (*time.Time, error) {
	switch {
	case m.interruption != nil && !strings.Contains(path, "resume="):
		m.runs++
		return nil, m.interruption
	case strings.Contains(path, "id="):
		return nil, api.Invalidf(`unknown parameter "id": nothing was changed`)
	}
	m.runs++
	return nil, nil
}

func TestRuleRunsOnceWithAnOlderMaster(t *testing.T) {
	for _, interruption := range []error{nil, api.Interruptedf("lost the connection")} {
		m := &olderMaster{interruption: interruption}
		_, err := RunToEnd(t.Context(), m, Ref{App: "shop", Service: "dump", Name: "run"})
		if m.runs != 1 || err != interruption {
			t.Errorf("got %d runs and error %v, want 1 and %v", m.runs, err, interruption)
		}
	}
}
