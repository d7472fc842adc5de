package piccolov1

import (
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"piccolo.io/piccolo/node/workload"
)

// TestHistorySurvivesTheWire: nothing of what happened is lost on its way.
func TestHistorySurvivesTheWire(t *testing.T) {
	want := workload.History{Node: "n-1", Log: "log", Live: true, Entries: []workload.Past{
		{
			Sequence: 1 << 40, Boot: "b", Up: 90 * time.Hour, At: time.Date(2026, 5, 4, 12, 0, 0, 7, time.UTC), Trusted: true, Kind: workload.PastEvent,
			Severity: "error", Topic: "Instance", Message: "web is Failed", Data: map[string]string{"exit_code": "137"},
		},
		{Sequence: 1<<40 + 9, Kind: workload.PastMissing, Gap: &workload.PastGap{From: 1<<40 + 1, To: 1<<40 + 9, Count: 8, Why: "no room"}},
	}}
	b, err := proto.Marshal(FromHistory(want))
	if err != nil {
		t.Fatal(err)
	}
	var x HistoryRequest
	if err := proto.Unmarshal(b, &x); err != nil {
		t.Fatal(err)
	}
	if got := x.History(); !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
	reply := workload.HeartbeatReply{History: workload.HistoryReply{Received: 9, Acknowledged: 7, Boots: []workload.PastBoot{{Boot: "a", First: 1}, {Boot: "b", First: 5}}}}
	if got := FromHeartbeatReply(reply).Reply().History; !reflect.DeepEqual(got, reply.History) {
		t.Errorf("history after a round trip = %+v, want %+v", got, reply.History)
	}
}
