package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

// pastEvents is a history that tests write.
type pastEvents []api.Event

func (c pastEvents) Past(_ context.Context, _ string, since time.Time, _ int) (out []api.Event, _ error) {
	for _, e := range c {
		if !e.At.Before(since) {
			out = append(out, e)
		}
	}
	return out, nil
}

// TestEventsAreMergedByTimeWithoutDuplicates: history and log are one list by time; what both have is there once, and
// what has happened twice is there twice.
func TestEventsAreMergedByTimeWithoutDuplicates(t *testing.T) {
	at := func(s int) time.Time { return time.Date(2026, 5, 4, 12, 0, s, 0, time.UTC) }
	past := pastEvents{
		{At: at(1), Kind: "Mode", Node: "roof", Message: "Offline", Sequence: 4},
		{At: at(2), Kind: "NodeStatus", Node: "roof", Message: "Ready"},
		{At: at(3), Kind: "NodeStatus", Node: "roof", Message: "Ready"},
	}
	var log events
	for _, e := range []api.Event{
		{At: at(9), Kind: "Mode", Node: "roof", Message: "Offline", Sequence: 4},
		{At: at(2).Add(time.Millisecond), Kind: "NodeStatus", Node: "roof", Message: "Ready"},
		{At: at(3).Add(time.Millisecond), Kind: "NodeStatus", Node: "roof", Message: "Ready"},
		{At: at(4), Kind: "NodeStatus", Node: "roof", Message: "Ready"}, // not in the history yet
		{At: at(0), Kind: "App", Message: "deployed"},
	} {
		b, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		log = append(log, b)
	}
	s := newSnapshot().serve(t, true)
	s.EventHistory = past
	for q, want := range map[api.EventQuery]string{
		{}:             "0App 1Mode 2NodeStatus 3NodeStatus 4NodeStatus",
		{Limit: 2}:     "3NodeStatus 4NodeStatus",
		{Since: at(3)}: "3NodeStatus 4NodeStatus 9Mode",
	} {
		list, err := api.ListEvents.Run(t.Context(), s.Router, admin, api.EventsRequest{Log: log, EventQuery: q})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range list {
			got = append(got, fmt.Sprint(e.At.Second(), e.Kind))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%+v: %q, want %q", q, got, want)
		}
	}
}

func TestGapsAndAlertsBecomeEvents(t *testing.T) {
	gap := api.EventOf("roof", workload.Past{Sequence: 9, Kind: workload.PastMissing, Gap: &workload.PastGap{From: 3, To: 9, Count: 5, Why: "no room"}})
	if gap.Kind != "Gap" || !strings.Contains(gap.Message, "5 entries are missing (3 to 9)") || !gap.ClockUntrusted {
		t.Errorf("event = %+v, want a gap of 5 entries (3 to 9) with an untrusted clock", gap)
	}
	alert := api.EventOf("roof", workload.Past{Kind: workload.PastAlert, Topic: "PodmanDown", Message: "raised: x", Trusted: true})
	if alert.Kind != "Alert" || alert.Message != "PodmanDown raised: x" || alert.ClockUntrusted {
		t.Errorf("event = %+v, want the alert PodmanDown with a trusted clock", alert)
	}
}
