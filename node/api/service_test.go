package api_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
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

func ptr[T any](v T) *T { return &v }

func TestNewNamesMissingOptions(t *testing.T) {
	f := newSnapshot()
	for field, o := range map[string]api.Options{"Knowledge": {Self: self{f, "n-1"}}, "Self": {Knowledge: f}} {
		if _, err := api.New(o); err == nil || !strings.Contains(err.Error(), field+" is missing") {
			t.Errorf("without %s: %v", field, err)
		}
	}
}

func TestListsAreSorted(t *testing.T) {
	s := newSnapshot().serve(t, true)
	nodes, err := api.ListNodes.Run(t.Context(), s.Router, admin, op.None{})
	if err != nil || !slices.IsSortedFunc(nodes, func(a, b topology.Node) int { return strings.Compare(a.Name, b.Name) }) {
		t.Errorf("nodes: %v, %v", nodes, err)
	}
	list, err := api.ListContainers.Run(t.Context(), s.Router, admin, api.ContainersQuery{})
	if err != nil || len(list) != 3 || list[0].Name != "db" || list[1].Name != "web" || list[2].Name != "app" {
		t.Errorf("containers are not by node and name: %v, %v", list, err)
	}
	if list, err := api.ListNodeContainers.Run(t.Context(), s.Router, admin, api.NodeContainersQuery{Node: "main"}); err != nil || len(list) != 1 {
		t.Errorf("of one node: %v, %v", list, err)
	}
	alerts, err := api.ListAlerts.Run(t.Context(), s.Router, admin, op.None{})
	if err != nil || alerts[0].ID != "new" {
		t.Errorf("alerts are not the newest first: %v, %v", alerts, err)
	}
}

// TestAlertsThatMatterFirst: also in the status, which shows only the first ones.
func TestAlertsThatMatterFirst(t *testing.T) {
	f := newSnapshot()
	f.alerts = []workload.Alert{
		{ID: "warning", Severity: workload.SeverityWarning, RaisedAt: now()},
		{ID: "old error", Severity: workload.SeverityError, RaisedAt: now().Add(-time.Hour)},
		{ID: "info", Severity: workload.SeverityInfo, RaisedAt: now()},
		{ID: "new error", Severity: workload.SeverityError, RaisedAt: now().Add(-time.Minute)},
	}
	s := f.serve(t, true)
	list, err := api.ListAlerts.Run(t.Context(), s.Router, admin, op.None{})
	if err != nil {
		t.Fatal(err)
	}
	st, err := api.GetStatus.Run(t.Context(), s.Router, admin, op.None{})
	if err != nil {
		t.Fatal(err)
	}
	for what, alerts := range map[string][]workload.Alert{"alerts": list, "status": st.Alerts} {
		var got []string
		for _, a := range alerts {
			got = append(got, a.ID)
		}
		if want := []string{"new error", "old error", "warning", "info"}; !slices.Equal(got, want) {
			t.Errorf("%s: alerts = %q, want %q", what, got, want)
		}
	}
}

// TestNodeIsFoundByIDBeforeName: by id before name, and a reference that fits nothing is named without being repeated
// at length.
func TestNodeIsFoundByIDBeforeName(t *testing.T) {
	t.Parallel()
	f := start(t)
	other := f.Join(f.board.ID) // named after another node's ID
	s := f.Service
	for ref, id := range map[string]string{f.board.ID: f.board.ID, "board": f.board.ID, other.ID: other.ID} {
		if n, err := api.GetNode.Run(t.Context(), s.Router, admin, ref); err != nil || n.ID != id {
			t.Errorf("GetNode(%s) = %s, %v, want %s", ref, n.ID, err, id)
		}
	}
	for _, ref := range []string{"", "nobody", "BOARD", strings.Repeat("x", 10000)} {
		for name, err := range map[string]error{
			"show": err1(api.GetNode.Run(t.Context(), s.Router, admin, ref)), "patch": err1(api.PatchNode.Run(t.Context(), s.Router, admin, api.NodeChange{Node: ref, Patch: api.NodePatch{}})),
			"remove": err1(api.RemoveNode.Run(t.Context(), s.Router, admin, ref)),
		} {
			if kindOf(err) != api.KindNotFound || !strings.Contains(err.Error(), "piccolo node ls") || len(err.Error()) > 300 {
				t.Errorf("%s %.10q: error = %v, want a short KindNotFound that suggests piccolo node ls", name, ref, err)
			}
		}
	}
	for _, e := range f.audit {
		if len(e.Resource) > 120 {
			t.Errorf("%d bytes in the audit", len(e.Resource))
		}
	}
}

func TestPatchNodeAllowsOnlyValidChanges(t *testing.T) {
	t.Parallel()
	c := start(t)
	for name, status := range map[string]topology.NodeStatus{"sub": topology.StatusReady, "down": topology.StatusNotReady, "wait": topology.StatusPending} {
		c.nodeIn(t, name, status)
	}
	labels := func(m map[string]*string) api.NodePatch { return api.NodePatch{Labels: m} }
	status := func(s topology.NodeStatus) api.NodePatch { return api.NodePatch{Status: &s} }
	for i, step := range []struct {
		node  string
		patch api.NodePatch
		kind  api.Kind
		want  string // a part of the error, or else the node's status, labels and log level
	}{
		{"sub", api.NodePatch{}, "", "Ready map[zone:home]"},
		{"sub", labels(map[string]*string{"a": ptr("b"), "zone": nil}), "", "Ready map[a:b]"},
		{"sub", labels(map[string]*string{"a": nil, "never": nil}), "", "Ready map[]"},
		{"sub", labels(map[string]*string{"a b": ptr("c")}), api.KindInvalid, "a b"},
		{"sub", labels(map[string]*string{"a": ptr("c d")}), api.KindInvalid, "c d"},
		{"sub", api.NodePatch{LogLevel: ptr("debug")}, "", "Ready map[] debug"},
		{"sub", api.NodePatch{LogLevel: ptr("")}, "", "Ready map[]"},
		{"sub", api.NodePatch{LogLevel: ptr("loud")}, api.KindInvalid, "loud"},
		{"sub", status(topology.StatusMaintenance), "", "Maintenance map[]"},
		{"sub", status(topology.StatusMaintenance), api.KindConflict, "into maintenance: it is in Maintenance"},
		{"sub", status(topology.StatusReady), "", "Ready map[]"},
		{"sub", status(topology.StatusReady), api.KindConflict, "resume node sub: it is Ready"},
		{"down", status(topology.StatusReady), api.KindConflict, "Unreachable clear"},
		{"wait", status(topology.StatusInitializing), "", "Initializing map[zone:home]"},
		{"wait", status(topology.StatusInitializing), api.KindConflict, "approve node wait: it is Initializing"},
		{"sub", status(topology.StatusInitializing), api.KindConflict, "approve node sub: it is Ready"},
		{"sub", status(topology.StatusTerminating), api.KindInvalid, "Maintenance, Ready"},
		{"sub", status("Happy"), api.KindInvalid, "Happy"},
		{"sub", api.NodePatch{Name: ptr("attic"), Supersedes: ptr(int64(7))}, api.KindInvalid, "cannot be combined"},
		{"sub", api.NodePatch{Labels: map[string]*string{"a": ptr("b")}, Status: ptr(topology.StatusInitializing)}, api.KindConflict, ""},
		{"sub", api.NodePatch{Labels: map[string]*string{"": ptr("b")}, Status: ptr(topology.StatusMaintenance)}, api.KindInvalid, ""},
		{"sub", api.NodePatch{LogLevel: ptr("debug"), Status: ptr(topology.StatusMaintenance)}, "", "Maintenance map[] debug"},
	} {
		c.forget()
		n, err := api.PatchNode.Run(t.Context(), c.Service.Router, admin, api.NodeChange{Node: step.node, Patch: step.patch})
		if step.kind != "" {
			c.WantError(err, step.kind, step.want)
		} else if got := strings.TrimSpace(fmt.Sprintln(n.Status, n.Labels, n.LogLevel)); err != nil || got != step.want || n.Name != step.node {
			t.Errorf("step %d: %s is %q, want %q: %v", i, n.Name, got, step.want, err)
		}
		if c.wrote != (i > 0 && err == nil) {
			t.Errorf("step %d: wrote %t with error %v", i, c.wrote, err)
		}
	}
}

func TestRemovedNodeBecomesTerminating(t *testing.T) {
	t.Parallel()
	c := start(t)
	for status, want := range map[topology.NodeStatus]string{topology.StatusReady: "removed", topology.StatusPending: "rejected", topology.StatusMaintenance: "removed"} {
		node := c.nodeIn(t, strings.ToLower(string(status)), status)
		if n, err := api.RemoveNode.Run(t.Context(), c.Service.Router, admin, node.Name); err != nil || n.Status != topology.StatusTerminating {
			t.Errorf("%s: RemoveNode = %+v, %v, want a terminating node", status, n, err)
		}
		_, err := c.Master.Register(t.Context(), node.ID, node.Registration())
		c.WantError(err, api.KindDenied, want+" by admin root")
	}
}

func TestPutTopologyRefusesInvalidChanges(t *testing.T) {
	t.Parallel()
	f := start(t)
	first := f.Master.Topology()
	for name, try := range map[string]struct {
		change func(*topology.ClusterTopology)
		kind   api.Kind
		hint   string
	}{
		"as it is":       {func(*topology.ClusterTopology) {}, "", ""},
		"no lists":       {func(c *topology.ClusterTopology) { c.MasterNodes, c.SubNodes, c.ID = nil, nil, "" }, "", ""},
		"name":           {func(c *topology.ClusterTopology) { c.Name = "cabin" }, "", ""},
		"other id":       {func(c *topology.ClusterTopology) { c.ID = "c-2" }, api.KindInvalid, "cannot be changed"},
		"other masters":  {func(c *topology.ClusterTopology) { c.MasterNodes = []string{"board"} }, api.KindInvalid, "piccolo join"},
		"no subs":        {func(c *topology.ClusterTopology) { c.SubNodes = []string{} }, api.KindInvalid, "piccolo join"},
		"short interval": {func(c *topology.ClusterTopology) { c.Config.HeartbeatInterval = 1 }, api.KindInvalid, "the minimum is 5s"},
		"type":           {func(c *topology.ClusterTopology) { c.Type = topology.TypeMultiCluster }, "", ""},
		"bad type":       {func(c *topology.ClusterTopology) { c.Type = "star" }, api.KindInvalid, "multi-cluster"},
		"parent":         {func(c *topology.ClusterTopology) { c.ParentCluster = "hq" }, api.KindInvalid, "piccolo cluster join"},
		"children":       {func(c *topology.ClusterTopology) { c.ChildClusters = []string{"farm"} }, api.KindInvalid, "piccolo cluster join"},
		"bad name":       {func(c *topology.ClusterTopology) { c.Name = "my home" }, api.KindInvalid, "a-z"},
	} {
		f.forget()
		f.Must(f.Master.Fresh(t.Context()))
		next := f.Master.Topology()
		try.change(&next)
		got, err := api.PutTopology.Run(t.Context(), f.Service.Router, admin, api.TopologyChange{Topology: next})
		if kindOf(err) != try.kind || err != nil && !strings.Contains(err.Error(), try.hint) {
			t.Errorf("%s: %v, want %q with %q", name, err, try.kind, try.hint)
		}
		if err == nil && (got.ID != "c-1" || got.Name != next.Name || got.Type != next.Type) || err != nil && f.wrote {
			t.Errorf("%s: %+v, wrote %t", name, got, f.wrote)
		}
	}
	if _, err := api.PutTopology.Run(t.Context(), f.Service.Router, admin, api.TopologyChange{Topology: first}); kindOf(err) != api.KindConflict {
		t.Errorf("an old revision: %v", err)
	}
}

func TestJoinTokensAreValidatedAndKeptSecret(t *testing.T) {
	t.Parallel()
	f, now := start(t), time.Now().Truncate(time.Second)
	f.Service.Now = func() time.Time { return now }
	for name, try := range map[string]struct {
		request api.TokenRequest
		hint    string // empty: it is made
	}{
		"default":          {api.TokenRequest{}, ""},
		"a minute":         {api.TokenRequest{TTL: topology.Duration(time.Minute), Role: topology.RoleSub, Description: "kitchen"}, ""},
		"too short":        {api.TokenRequest{TTL: topology.Duration(time.Second)}, "between 1m and 8760h"},
		"negative":         {api.TokenRequest{TTL: -1}, "invalid ttl -1ns"},
		"too long":         {api.TokenRequest{TTL: topology.Duration(366 * 24 * time.Hour)}, "8760h"},
		"long description": {api.TokenRequest{Description: strings.Repeat("x", 201)}, "201 bytes"},
		"role":             {api.TokenRequest{Role: "boss"}, "boss"},
		"for a master":     {api.TokenRequest{Role: topology.RoleMaster}, ""},
	} {
		f.forget()
		got, err := api.CreateToken.Run(t.Context(), f.Service.Router, admin, try.request)
		if try.hint != "" {
			if kindOf(err) != api.KindInvalid || !strings.Contains(err.Error(), try.hint) || f.wrote {
				t.Errorf("%s: error = %v, wrote = %t, want an invalid request with %q and no write", name, err, f.wrote, try.hint)
			}
			continue
		}
		if err != nil {
			t.Errorf("%s: error = %v, want none", name, err)
			continue
		}
		token, parseErr := auth.ParseJoinToken(got.Token)
		if parseErr != nil || token.ID != got.ID || got.Hash != "" || !f.wrote || got.JoinCommand != "piccolo join 127.0.0.1:7443 --token "+got.Token+map[topology.Role]string{topology.RoleMaster: " --role master"}[got.Role] {
			t.Errorf("%s: created %+v (parse error %v), want a stored token with its join command and no hash", name, got, parseErr)
		}
		want := cmp.Or(time.Duration(try.request.TTL), 24*time.Hour)
		if got.ExpiresAt.Sub(now) != want || got.Role != cmp.Or(try.request.Role, topology.RoleSub) {
			t.Errorf("%s: created %+v, want the requested role and a lifetime of %v", name, got, want)
		}
	}
	s := f.Service
	for _, ttl := range []time.Duration{time.Hour, 3 * time.Hour, 2 * time.Hour} {
		if _, err := api.CreateToken.Run(t.Context(), s.Router, admin, api.TokenRequest{TTL: topology.Duration(ttl)}); err != nil {
			t.Fatal(err)
		}
	}
	list, err := api.ListTokens.Run(t.Context(), s.Router, admin, op.None{})
	if err != nil || len(list) != 7 || !slices.IsSortedFunc(list, func(a, b auth.JoinRecord) int { return b.ExpiresAt.Compare(a.ExpiresAt) }) {
		t.Errorf("tokens = %v, %v, want 7, latest expiry first", list, err)
	}
	for _, r := range list {
		if r.Hash != "" {
			t.Error("the list contains hashes")
		}
	}
	for _, e := range f.audit {
		if strings.Contains(e.Resource, "pic1") {
			t.Errorf("a token in the audit: %+v", e)
		}
	}
}

func TestSilentNodeOmitsOnlyItsOwnStats(t *testing.T) {
	f := newSnapshot()
	f.stats = func(_ context.Context, node string) (map[string]workload.ContainerStats, error) {
		if node == "n-main" {
			return nil, errors.New("it hangs")
		}
		return map[string]workload.ContainerStats{"c1": {CPUPercent: 1}, "c2": {CPUPercent: 2}, "c3": {CPUPercent: 9}}, nil
	}
	s := f.serve(t, true)
	list, err := api.ListContainers.Run(t.Context(), s.Router, admin, api.ContainersQuery{Stats: true})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, c := range list {
		if c.Stats != nil {
			got[c.ID] = c.Stats.CPUPercent
		}
	}
	if want := map[string]float64{"c1": 1, "c2": 2}; !reflect.DeepEqual(got, want) {
		t.Errorf("stats = %v, want %v", got, want)
	}
	if list, _ := api.ListContainers.Run(t.Context(), s.Router, admin, api.ContainersQuery{}); list[0].Stats != nil {
		t.Error("got stats although none were requested")
	}
	s.Figures = nil
	if _, err := api.ListContainers.Run(t.Context(), s.Router, admin, api.ContainersQuery{Stats: true}); err != nil {
		t.Errorf("without metrics: %v", err)
	}
}

func TestStatusSummarizesTheCluster(t *testing.T) {
	f := newSnapshot()
	f.asOf = ptr(now())
	f.list = append(f.list, workload.Container{ID: "c4", State: "running", Node: "n-down", AsOf: ptr(now())}) // on a lost board
	st, err := api.GetStatus.Run(t.Context(), f.serve(t, true).Router, admin, op.None{})
	if err != nil {
		t.Fatal(err)
	}
	want := map[topology.NodeStatus]int{topology.StatusReady: 2, topology.StatusNotReady: 1, topology.StatusMaintenance: 1, topology.StatusPending: 1}
	if !reflect.DeepEqual(st.Nodes, want) || st.Containers != 4 || st.Running != 2 || len(st.Alerts) != 2 || st.Self.ID != "n-main" || !st.AsOf.Equal(now()) {
		t.Errorf("status = %+v, want the current one of n-main: nodes %v, 2 of 4 containers running, 2 alerts", st, want)
	}
	if len(st.Advice) != 3 || !strings.HasPrefix(st.Advice[0], "down is NotReady (Unreachable): ") || !strings.Contains(st.Advice[1], "no failover") || !strings.Contains(st.Advice[2], "1 node(s) wait") {
		t.Errorf("advice = %q, want the unreachable node, the missing failover and the pending node", st.Advice)
	}
}

func TestEventQueriesAreValidated(t *testing.T) {
	s := newSnapshot().serve(t, true)
	list, err := api.ListEvents.Run(t.Context(), s.Router, admin, api.EventsRequest{Log: oneEvent, EventQuery: api.EventQuery{Limit: 1}})
	if err != nil || len(list) != 1 || list[0].Kind != "NodeStatus" {
		t.Errorf("events = %v, %v, want one NodeStatus", list, err)
	}
	for _, limit := range []int{-1, api.MaxEvents + 1} {
		if _, err := api.ListEvents.Run(t.Context(), s.Router, admin, api.EventsRequest{Log: oneEvent, EventQuery: api.EventQuery{Limit: limit}}); kindOf(err) != api.KindInvalid {
			t.Errorf("limit %d: %v", limit, err)
		}
	}
	if _, err := api.ListEvents.Run(t.Context(), s.Router, admin, api.EventsRequest{Log: events{json.RawMessage("{")}, EventQuery: api.EventQuery{}}); kindOf(err) != api.KindInternal {
		t.Errorf("a damaged line: %v", err)
	}
	for _, kinds := range [][]string{{"node", "weather"}, {""}, {strings.Repeat("k", 5000)}} {
		if err := s.AuthorizeWatch(admin, kinds); kindOf(err) != api.KindInvalid || !strings.Contains(err.Error(), "topology") || len(err.Error()) > 400 {
			t.Errorf("watch %.10q: %v", kinds, err)
		}
	}
	for _, kind := range api.WatchKinds() {
		if err := s.AuthorizeWatch(admin, []string{kind}); err != nil {
			t.Errorf("watch %s: %v", kind, err)
		}
	}
}
