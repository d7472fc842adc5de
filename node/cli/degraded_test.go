package cli

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/cli/internal/appcmd"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestDegradedNodeIsShown(t *testing.T) {
	n := topology.Node{Name: "board3", Role: topology.RoleSub, Status: topology.StatusReady, Link: "wifi", CreatedAt: time.Now(), StatusSince: time.Now()}
	show := func() (list, page string) {
		var l, p bytes.Buffer
		a := newApp(Streams{Out: &l, Err: &p}, Environment{})
		a.cluster.NodeTable([]topology.Node{n}, "").Write(&l)
		a.cluster.NodePage(&p, n)
		return l.String(), p.String()
	}
	if list, page := show(); strings.Contains(list+page, "egraded") || !strings.Contains(page, "wifi") {
		t.Errorf("a healthy node:\n%s%s", list, page)
	}
	n.Degraded = []topology.Link{{From: "board1", To: "board3"}}
	list, page := show()
	if !strings.Contains(list, "Ready (degraded)") || !strings.Contains(page, "board1 gets no response from board3") {
		t.Errorf("a degraded node:\n%s%s", list, page)
	}
	if display.StatusColor(clustercmd.StatusCell(n)) != display.Yellow {
		t.Error("it is painted as if nothing were wrong")
	}
}

// The hint for an unreachable registry must not blame the Compose file.
func TestUnreachableRegistryHintBlamesTheNetwork(t *testing.T) {
	err := appcmd.SettledError(workload.AppStatus{Name: "shop", State: workload.AppPaused, Reason: "web 1 on board2: BackOff: pull image nginx: the registry cannot be reached"})
	if hint := kit.Classify(err).Hint; !strings.Contains(hint, "network, its DNS") || strings.Contains(hint, "file") {
		t.Errorf("the hint is %q", hint)
	}
}

func TestFailedRestartIsNotReportedAsFailedRevision(t *testing.T) {
	for want, st := range map[string]workload.AppStatus{
		"the restart of app shop failed and was undone; revision 3 is running: no luck": {State: workload.AppRolledBack, Running: 3},
		"the restart of app shop failed: no luck":                                       {State: workload.AppPaused, Running: 3},
		"revision 3 of app shop failed and was rolled back to revision 2: no luck":      {State: workload.AppRolledBack, Running: 2},
		"revision 3 of app shop failed: no luck":                                        {State: workload.AppPaused},
	} {
		st.Name, st.Revision = "shop", 3
		st.SetWhy(workload.ReasonPullNoRegistry.Say("no luck"))
		e := kit.Classify(appcmd.SettledError(st))
		if e.Message != want || !strings.Contains(e.Hint, "its DNS") || strings.HasSuffix(e.Hint, "restart it again") != (st.Running == 3) {
			t.Errorf("got %q with the hint %q, want %q", e.Message, e.Hint, want)
		}
	}
}

func TestFailedRevisionOfADegradedApp(t *testing.T) {
	st := workload.AppStatus{Name: "shop", State: workload.AppDegraded, Revision: 3, Running: 2, Log: []string{"bad input"}}
	if text := appcmd.SettledError(st).Error(); !strings.Contains(text, "rolled back to revision 2") || !strings.Contains(text, "bad input") {
		t.Error(text)
	}
}
