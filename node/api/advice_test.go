package api_test

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// adviceFor is the advice of a node in a mode that knows these nodes.
func adviceFor(t *testing.T, mode string, nodes ...topology.Node) string {
	t.Helper()
	f := newSnapshot()
	f.nodes, f.mode = nodes, mode
	st, err := api.GetStatus.Run(t.Context(), f.serve(t, true).Router, admin, op.None{})
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(st.Advice, "\n")
}

// TestAdviceStatesFaultToleranceAndRemedies expects one line for each problem.
func TestAdviceStatesFaultToleranceAndRemedies(t *testing.T) {
	node := func(name string, status topology.NodeStatus, reasons ...topology.Reason) topology.Node {
		return topology.Node{ID: "n-" + name, Name: name, Role: topology.RoleSub, Status: status, StatusSince: now().Add(-5 * time.Minute), Reasons: reasons}
	}
	main := topology.Node{ID: "n-main", Name: "main", Role: topology.RoleMaster, Status: topology.StatusReady}
	full := main
	full.Status, full.Reasons = topology.StatusNotReady, topology.Reasons{topology.ReasonDiskPressure}
	of := func(name, version string, format int) topology.Node {
		n := node(name, topology.StatusReady)
		n.Version, n.Format = version, format
		return n
	}
	promoted := func(seat topology.Seat, heard time.Duration) []topology.Node {
		voter, standby, third := main, node("a", topology.StatusReady), node("b", topology.StatusNotReady, topology.ReasonUnreachable)
		voter.Seat, standby.Seat, third.Seat = topology.SeatVoter, topology.SeatStandby, seat
		standby.Role, third.Role, third.LastHeartbeat = topology.RoleMaster, topology.RoleMaster, new(now().Add(-heard))
		standby.Usage, third.APIPort = &topology.Usage{}, 7443
		return []topology.Node{voter, standby, third}
	}
	// Before the promoted node attaches as a master, it has no API port.
	second, voting := slices.Delete(promoted(topology.SeatStandby, 5*time.Second), 1, 2), promoted(topology.SeatVoter, 0)
	second[1].APIPort, voting[1].Seat = 0, topology.SeatVoter
	voting[2].APIPort, voting[2].LastHeartbeat, voting[2].LostSince = 0, nil, new(now().Add(-time.Second))
	well := []topology.Node{main, node("a", topology.StatusReady), node("b", topology.StatusMaintenance, topology.ReasonUnreachable)}
	for name, try := range map[string]struct {
		mode  string
		nodes []topology.Node
		want  []string // a part of each line
	}{
		"healthy":                    {"Online", well, []string{"one master and no failover"}},
		"a third master restarts":    {"Online", promoted(topology.SeatJoining, 5*time.Second), []string{"b is restarting to become a master", "Another master is joining."}},
		"its store is there first":   {"Online", promoted(topology.SeatStandby, 5*time.Second), []string{"b is restarting to become a master", "Another master is joining."}},
		"the standby of two is lost": {"Online", slices.Delete(promoted(topology.SeatStandby, 5*time.Second), 1, 2), []string{"b is NotReady", "The standby is lost"}},
		"a second master restarts":   {"Online", second, []string{"b is restarting to become a master", "until the new master has replicated all data"}},
		"its vote is there first":    {"Online", voting, []string{"b is restarting to become a master", "the loss of one more master"}},
		"a third master stays away":  {"Online", promoted(topology.SeatJoining, 5*time.Minute), []string{"b is NotReady for 5m (Unreachable)", "add a third"}},
		"lost nodes": {"Online", []topology.Node{main, node("z", topology.StatusNotReady, topology.ReasonHeartbeatMissed, topology.ReasonUnreachable), node("c", topology.StatusNotReady, topology.ReasonPodmanDown)},
			[]string{"c is NotReady for 5m (PodmanDown): run `ssh c sudo systemctl status podman.socket`", "z is NotReady for 5m (HeartbeatMissed, Unreachable): check its power", "one master and no failover"}},
		"hot, then lost": {"Online", []topology.Node{main, node("a", topology.StatusNotReady, topology.ReasonCPUPressure, topology.ReasonUnreachable)},
			[]string{"a is NotReady for 5m (Unreachable): check its power", "one master and no failover"}},
		"the master":     {"Online", []topology.Node{full}, []string{"main is NotReady (DiskPressure): free up space", "one master and no failover"}},
		"offline":        {"Offline", well, []string{"This node cannot reach a master"}},
		"removed":        {"Removed", well, []string{"`piccolo leave`"}},
		"approval":       {"Online", []topology.Node{main, node("new", topology.StatusPending)}, []string{"one master and no failover", "1 node(s) waiting for approval"}},
		"older nodes":    {"Online", []topology.Node{main, of("c", "v1", 0), of("b", "v2", 1), of("a", "v1", 0)}, []string{"one master and no failover", "An older piccolo version is running on a, c: upgrade it there"}},
		"builds":         {"Online", []topology.Node{main, of("b", "v2", 1), of("a", "v1", 1)}, []string{"one master and no failover", "different versions of piccolo (a v1, b v2)"}},
		"one version":    {"Online", []topology.Node{main, of("b", "v2", 1), of("a", "v2", 1)}, []string{"one master and no failover"}},
		"knows no nodes": {"Offline", nil, []string{"This node cannot reach a master"}},
	} {
		got := adviceFor(t, try.mode, try.nodes...)
		lines := strings.Split(got, "\n")
		if got == "" {
			lines = nil
		}
		if len(lines) != len(try.want) {
			t.Errorf("%s: advice:\n%s\nwant %d lines", name, got, len(try.want))
			continue
		}
		for i, want := range try.want {
			if !strings.Contains(lines[i], want) {
				t.Errorf("%s: %q lacks %q", name, lines[i], want)
			}
		}
	}
}

// TestAdviceListsAppsThatStayUnhealthy expects no line for an app that is updating or stopped.
func TestAdviceListsAppsThatStayUnhealthy(t *testing.T) {
	in := func(slot string, state workload.InstanceState, age time.Duration) workload.InstanceStatus {
		return workload.InstanceStatus{ID: "db-" + slot, App: "store", Service: "db", Slot: slot, State: state, Reason: "no device", Since: now().Add(-age), Node: "n-sub", NodeName: "board"}
	}
	nowhere, unknown, checked := in("1", workload.StatePending, 0), in("1", workload.StatePending, 0), in("2", workload.StateRunning, time.Hour)
	nowhere.Node, nowhere.NodeName, unknown.Since = "", "", time.Time{}
	within := topology.Duration(time.Minute)
	checked.HealthyWithin = &within
	var apps []workload.InstanceStatus
	var lines []string
	for app := range strings.FieldsSeq("a b c d e f g") {
		i := in("1", workload.StatePending, time.Hour)
		i.App, i.Reason = app, "/mnt/"+app+" is not mounted"
		apps, lines = append(apps, i), append(lines, app+"/db-1 is Pending for 60m: "+i.Reason+" (`piccolo app show "+app+"`)")
	}
	for what, try := range map[string]struct {
		instances []workload.InstanceStatus
		want      string
	}{
		"waits":                 {[]workload.InstanceStatus{in("1", workload.StatePending, 3*time.Hour), in("2", workload.StateRunning, time.Hour)}, "store/db-1 is Pending for 3h: no device (`piccolo app show store`)"},
		"fits nowhere":          {[]workload.InstanceStatus{nowhere}, "store/db-1 is Pending: no device (`piccolo app show store`)"},
		"on each node":          {[]workload.InstanceStatus{in("n-sub", workload.StateFailed, time.Hour)}, "store/db on board is Failed for 60m: no device (`piccolo app show store`)"},
		"several":               {[]workload.InstanceStatus{in("1", workload.StateBackOff, time.Hour), in("2", workload.StateUnhealthy, time.Hour)}, "2 instances are unhealthy; store/db-1 is BackOff for 60m: no device (`piccolo app show store`)"},
		"two apps":              {apps[:2], "a/db-1 is Pending for 60m: /mnt/a is not mounted (`piccolo app show a`)\nb/db-1 is Pending for 60m: /mnt/b is not mounted (`piccolo app show b`)"},
		"many apps":             {apps, strings.Join(lines[:5], "\n") + "\n7 apps in total are unhealthy: run `piccolo app ls` to list them"},
		"not for long":          {[]workload.InstanceStatus{in("1", workload.StateBackOff, time.Minute), in("2", workload.StateUnhealthy, time.Second)}, ""},
		"since when is unknown": {[]workload.InstanceStatus{unknown}, ""},
		"stopped":               {[]workload.InstanceStatus{in("1", workload.StateStopped, time.Hour)}, ""},
		"lost with its node":    {[]workload.InstanceStatus{in("1", workload.StateLost, time.Hour)}, ""},
		"an image is pulled":    {[]workload.InstanceStatus{in("1", workload.StatePending, time.Hour), in("2", workload.StatePulling, time.Hour)}, ""},
		"health is not known":   {[]workload.InstanceStatus{in("1", workload.StatePending, time.Hour), checked}, ""},
		"the old one runs":      {[]workload.InstanceStatus{nowhere, in("1", workload.StateHealthy, time.Hour)}, ""},
	} {
		f := newSnapshot()
		f.nodes, f.instances = []topology.Node{{ID: "n-main", Name: "main", Role: topology.RoleMaster, Status: topology.StatusReady}}, try.instances
		st, err := api.GetStatus.Run(t.Context(), f.serve(t, true).Router, admin, op.None{})
		if err != nil {
			t.Fatal(err)
		}
		got := slices.DeleteFunc(st.Advice, func(line string) bool { return strings.Contains(line, "one master and no failover") })
		if strings.Join(got, "\n") != try.want {
			t.Errorf("%s: %q, want %q", what, got, try.want)
		}
	}
}

// TestAdviceNeverSuggestsResettingAMaster covers a copied identity. A reset could destroy the cluster.
func TestAdviceNeverSuggestsResettingAMaster(t *testing.T) {
	f := newSnapshot()
	f.mode, f.modeCode = "Offline", workload.ReasonIdentityInUse
	for _, master := range []bool{true, false} {
		st, err := api.GetStatus.Run(t.Context(), f.serve(t, master).Router, auth.Local("n-main", topology.RoleMaster), op.None{})
		if err != nil || len(st.Advice) == 0 || !strings.Contains(st.Advice[0], "Turn off") || strings.Contains(strings.Join(st.Advice, " "), "piccolo reset") == master {
			t.Errorf("master %v: %q, %v", master, st.Advice, err)
		}
	}
}

// TestOfflineAdviceIgnoresStaleNodes checks that a sub without a master refers the user neither to nodes with stale
// records nor to itself.
func TestOfflineAdviceIgnoresStaleNodes(t *testing.T) {
	f := newSnapshot()
	f.nodes = []topology.Node{{ID: "n-sub", Name: "roof", Role: topology.RoleSub, Status: topology.StatusNotReady, Reasons: topology.Reasons{topology.ReasonUnreachable}}}
	for mode, want := range map[string]string{"Offline": "This node cannot reach a master", "Online": "roof is NotReady"} {
		f.mode = mode
		st, err := api.GetStatus.Run(t.Context(), f.serve(t, false).Router, auth.Local("n-sub", topology.RoleSub), op.None{})
		if err != nil || len(st.Advice) == 0 || !strings.Contains(st.Advice[0], want) || mode == "Offline" && len(st.Advice) > 1 {
			t.Errorf("%s: advice = %q, %v, want %q in the first line, and no other line if offline", mode, st.Advice, err, want)
		}
	}
}

// TestEveryReasonHasARemedy, which names the node, and the command that
// docs/troubleshooting.md names.
func TestEveryReasonHasARemedy(t *testing.T) {
	b, err := os.ReadFile("../../docs/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range topology.AllReasons() {
		got := adviceFor(t, "Online", topology.Node{ID: "n-1", Name: "attic", Role: topology.RoleSub, Status: topology.StatusNotReady, Reasons: topology.Reasons{r}})
		_, remedy, _ := strings.Cut(got, "): ")
		if !strings.Contains(remedy, "attic") || strings.Contains(got, "NODE") {
			t.Errorf("%s: advice = %q, want a remedy that names attic and has no placeholder", r, got)
		}
		_, row, found := strings.Cut(string(b), "| `"+string(r)+"` |")
		row, _, _ = strings.Cut(row, "\n")
		cells := strings.Split(row, "|")
		if !found || len(cells) < 3 {
			t.Fatalf("docs/troubleshooting.md has no row for %s", r)
		}
		if parts := strings.Split(cells[2], "`"); len(parts) > 1 && !strings.Contains(remedy, parts[1]) {
			t.Errorf("%s: %q is not what the document says: %q", r, remedy, cells[2])
		}
	}
}

// TestAdviceWaitsForHeartbeatsAfterARestart checks that a master's stored record is no evidence that it is up.
func TestAdviceWaitsForHeartbeatsAfterARestart(t *testing.T) {
	main := topology.Node{ID: "n-main", Name: "main", Role: topology.RoleMaster, Status: topology.StatusReady, Seat: topology.SeatVoter}
	standby := topology.Node{ID: "n-two", Name: "two", Role: topology.RoleMaster, Status: topology.StatusReady, Seat: topology.SeatStandby}
	if got := adviceFor(t, "Online", main, standby); !strings.Contains(got, "No heartbeat from master two") || strings.Contains(got, "tolerate the loss of") {
		t.Errorf("not heard yet: %s", got)
	}
	standby.Usage = new(topology.Usage)
	if got := adviceFor(t, "Online", main, standby); !strings.Contains(got, "tolerate the loss of its standby") {
		t.Errorf("heard: %s", got)
	}
	standby.Usage, standby.Status, standby.Reasons = nil, topology.StatusNotReady, topology.Reasons{topology.ReasonUnreachable}
	if got := adviceFor(t, "Online", main, standby); !strings.Contains(got, "The standby is lost") {
		t.Errorf("lost: %s", got)
	}
}

func TestAdviceNamesAWrongClockFirst(t *testing.T) {
	f := newSnapshot()
	f.mode, f.clockDoubt = "Offline", "it is 3650 days ahead"
	st, err := api.GetStatus.Run(t.Context(), f.serve(t, false).Router, admin, op.None{})
	if err != nil {
		t.Fatal(err)
	}
	if len(st.Advice) == 0 || !strings.Contains(st.Advice[0], "it is 3650 days ahead") || !strings.Contains(st.Advice[0], "timedatectl") {
		t.Errorf("the advice is %q", st.Advice)
	}
}

func TestAdviceOnCardWear(t *testing.T) {
	const day, gigabyte = 24 * 60 * 60, 1e9
	for name, c := range map[string]struct {
		usage topology.Usage
		want  bool
	}{
		"worn":                {topology.Usage{OnCard: true, UptimeSeconds: 2 * day, DeviceWritten: 3 * gigabyte}, true},
		"an SSD":              {topology.Usage{UptimeSeconds: 2 * day, DeviceWritten: 3 * gigabyte}, false},
		"quiet":               {topology.Usage{OnCard: true, UptimeSeconds: 30 * day, DeviceWritten: 3 * gigabyte}, false},
		"downloads at a boot": {topology.Usage{OnCard: true, UptimeSeconds: 600, DeviceWritten: 3 * gigabyte}, false},
	} {
		got := adviceFor(t, "Online", topology.Node{Name: "pi", Status: topology.StatusReady, Usage: &c.usage})
		if strings.Contains(got, "Node pi writes 1.5 GB a day") != c.want || strings.Contains(got, "log_storage: auto") != c.want {
			t.Errorf("%s: advice = %q, want advice on card wear: %t", name, got, c.want)
		}
	}
}
