package disk

import "testing"

func TestProtectedNeedsAHealthyWriterAndACurrentCopy(t *testing.T) {
	for name, c := range map[string]struct {
		facts conditionFacts
		want  condition
		state string
	}{
		"a current copy": {
			facts: conditionFacts{hasCurrentCopy: true, wantsCopies: true},
			want:  protectedByCopy,
			state: "protected",
		},
		"no current copy": {
			facts: conditionFacts{wantsCopies: true},
			want:  unprotectedWithoutCopy,
			state: "unprotected",
		},
		"no copy wanted": {
			facts: conditionFacts{},
			want:  unprotectedByRequest,
			state: "unprotected",
		},
		"a move": {
			facts: conditionFacts{hasCurrentCopy: true, moving: true},
			want:  beingMoved,
			state: "moving",
		},
		"a new volume during a move": {
			facts: conditionFacts{hasCurrentCopy: true, filling: true, moving: true},
			want:  beingFilled,
			state: "creating",
		},
		"a failed mount": {
			facts: conditionFacts{hasCurrentCopy: true, cannotMount: true, filling: true},
			want:  blockedCannotMount,
			state: "blocked",
		},
		"a failed repair": {
			facts: conditionFacts{hasCurrentCopy: true, corrupt: true, cannotMount: true},
			want:  blockedCorrupt,
			state: "blocked",
		},
		"a running repair": {
			facts: conditionFacts{hasCurrentCopy: true, corrupt: true, repairing: true},
			want:  blockedRepairing,
			state: "blocked",
		},
		"a writer that is still switched off": {
			facts: conditionFacts{hasCurrentCopy: true, writerDown: true, suspended: true},
			want:  blockedByShutdown,
			state: "blocked",
		},
		"a lost writer with a copy": {
			facts: conditionFacts{hasCurrentCopy: true, writerDown: true, corrupt: true},
			want:  failingOver,
			state: "failing over",
		},
		"a removed writer with a copy": {
			facts: conditionFacts{hasCurrentCopy: true, writerDown: true, writerRemoved: true},
			want:  failingOver,
			state: "failing over",
		},
		"a lost writer without a copy": {
			facts: conditionFacts{writerDown: true},
			want:  blockedWriterDown,
			state: "blocked",
		},
		"a removed writer without a copy": {
			facts: conditionFacts{writerDown: true, writerRemoved: true},
			want:  blockedWriterRemoved,
			state: "blocked",
		},
		"a lost writer of a new disk": {
			facts: conditionFacts{hasCurrentCopy: true, writerDown: true, creating: true},
			want:  blockedWhileCreating,
			state: "blocked",
		},
		"restored masters": {
			facts: conditionFacts{unverified: true, writerDown: true, creating: true},
			want:  blockedUnverified,
			state: "blocked",
		},
	} {
		if got := judge(c.facts); got != c.want || got.state() != c.state {
			t.Errorf("%s: got condition %d (%s), want %d (%s)", name, got, got.state(), c.want, c.state)
		}
	}
}
