package workload

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestHealthScoresListTheirDeductions(t *testing.T) {
	nodes := []topology.Node{
		{ID: "1", Name: "full", Status: topology.StatusReady, Usage: &topology.Usage{DiskUsedPercent: 95, MemoryUsed: 10, MemoryAvailable: 90}},
		{ID: "2", Name: "lost", Status: topology.StatusNotReady, Reasons: topology.Reasons{topology.ReasonUnreachable}},
		{ID: "3", Name: "waits", Status: topology.StatusPending},
	}
	apps := []AppStatus{{Name: "shop", Services: []ServiceStatus{{Wanted: 3, Good: 2}, {Wanted: 1, Good: 1}}}, {Name: "off", State: AppStopped}}
	alerts := []Alert{
		{ID: "a", Node: "1", Severity: SeverityWarning, Message: "hot"}, {ID: "b", Node: "2", Severity: SeverityError, Message: "lost"},
		{ID: "c", Severity: SeverityWarning, Message: "no backup"}, {ID: "d", App: "shop", Severity: SeverityInfo, Message: "news"},
	}
	const want = "{{home 47 [{30 the nodes have an average score of 40} {13 the apps have an average score of 75} {10 no backup}]} " +
		"[{full 80 [{10 disk usage is 95%} {10 hot}]} {lost 0 [{100 node is lost}]}] [{shop 75 [{25 3 of 4 instances are ready}]}]}"
	if got := fmt.Sprint(HealthOf("home", nodes, apps, alerts)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
