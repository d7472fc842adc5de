package placement

import (
	"testing"
	"time"
)

func TestFailoverWaitsForMoveAfterAndForTheLease(t *testing.T) {
	tests := []struct {
		name     string
		facts    failoverFacts
		want     bool
		wantWait time.Duration
	}{
		{
			name:     "before move_after",
			facts:    failoverFacts{lostFor: 20 * time.Second, moveAfter: time.Minute},
			wantWait: 40 * time.Second,
		},
		{
			name:  "at move_after",
			facts: failoverFacts{lostFor: time.Minute, moveAfter: time.Minute},
			want:  true,
		},
		{
			name:     "released before move_after",
			facts:    failoverFacts{moveAfter: time.Minute, instanceExclusive: true, nodeReleased: true},
			wantWait: time.Minute,
		},
		{
			name:  "exclusive, not released",
			facts: failoverFacts{lostFor: time.Hour, serviceExclusive: true, instanceExclusive: true},
		},
		{
			name:  "exclusive, released",
			facts: failoverFacts{serviceExclusive: true, instanceExclusive: true, nodeReleased: true},
			want:  true,
		},
		{
			name:  "no longer exclusive, not released",
			facts: failoverFacts{instanceExclusive: true},
		},
		{
			name:  "no longer exclusive, released",
			facts: failoverFacts{instanceExclusive: true, nodeReleased: true},
			want:  true,
		},
		{
			name:  "became exclusive after the loss, released",
			facts: failoverFacts{serviceExclusive: true, nodeReleased: true},
		},
	}
	for _, tt := range tests {
		if got, wait := tt.facts.mayFailOver(); got != tt.want || wait != tt.wantWait {
			t.Errorf("%s: mayFailOver() = %t, %v, want %t, %v", tt.name, got, wait, tt.want, tt.wantWait)
		}
	}
}

func TestInstanceFollowsItsDataOnceStoppedOrLost(t *testing.T) {
	tests := []struct {
		facts followFacts
		want  bool
	}{
		{facts: followFacts{}, want: false},
		{facts: followFacts{stopConfirmed: true}, want: true},
		{facts: followFacts{nodeLost: true}, want: true},
		{facts: followFacts{exclusive: true, stopConfirmed: true}, want: true},
		{facts: followFacts{exclusive: true, nodeLost: true}, want: false},
		{facts: followFacts{exclusive: true, nodeReleased: true}, want: false},
		{facts: followFacts{exclusive: true, nodeLost: true, nodeReleased: true}, want: true},
	}
	for _, tt := range tests {
		if got := tt.facts.mayFollowData(); got != tt.want {
			t.Errorf("mayFollowData() of %+v = %t, want %t", tt.facts, got, tt.want)
		}
	}
}
