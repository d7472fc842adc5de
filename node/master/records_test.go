package master

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func TestNewNamesTheMissingOption(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	for field, drop := range map[string]func(*Options){
		"Store": func(o *Options) { o.Store = nil }, "CA": func(o *Options) { o.CA = nil }, "Self": func(o *Options) { o.Self = "" },
		"Secrets": func(o *Options) { o.Secrets = nil }, "ClusterID": func(o *Options) { o.ClusterID = "" }, "Prober": func(o *Options) { o.Prober = nil }, "Publisher": func(o *Options) { o.Publisher = nil },
	} {
		o := c.options(nil)
		drop(&o)
		if _, err := New(o); err == nil || !strings.Contains(err.Error(), field+" is missing") {
			t.Errorf("without %s: %v", field, err)
		}
	}
}

// A power cut in the middle of the first start does no harm.
func TestInterruptedFirstStartCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	must[topology.Node](t)(c.EditNode(t.Context(), c.self, func(n *topology.Node) error { n.Labels["mine"] = "yes"; return nil }))
	c.opts.Seed.Cluster.Name = "other"
	before := c.revision()
	runtest.OK(t, c.writeSeed(t.Context()))
	if c.Topology().Name != "home" || c.node(c.self).Labels["mine"] != "yes" || c.revision() > before+1 { // +1: the planner's plan
		t.Errorf("the second planting changed something: %+v", c.Topology())
	}
}

func TestOnlyValidTokensAuthenticate(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	p := must[auth.Principal](t)(c.Authenticate(t.Context(), c.admin.Reveal()))
	if p.Kind != auth.KindAdmin || p.ID != "admin" {
		t.Errorf("principal = %+v, want the administrator", p)
	}
	other, _, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: c.ca.Fingerprint(), Now: c.wall.now()})
	runtest.OK(t, err)
	for name, bearer := range map[string]string{
		"empty": "", "garbage": "Bearer", "join token": c.token(auth.JoinOptions{}), "unknown": other.Reveal(),
		"truncated": c.admin.Reveal()[:50], "huge": strings.Repeat("a", 1<<20),
	} {
		if _, err := c.Authenticate(t.Context(), bearer); !errors.Is(err, auth.ErrUnauthenticated) {
			t.Errorf("%s: Authenticate = %v, want ErrUnauthenticated", name, err)
		} else if len(err.Error()) > 300 {
			t.Errorf("%s: the message has %d bytes", name, len(err.Error()))
		}
	}
}

func TestTokensAreListedExpiredAndDeleted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.token(auth.JoinOptions{TTL: time.Minute, Description: "short"})
	long := c.token(auth.JoinOptions{TTL: 48 * time.Hour, Description: "long"})
	if list := must[[]auth.JoinRecord](t)(c.ListTokens(t.Context())); len(list) != 3 { // init made one
		t.Fatalf("%d tokens", len(list))
	}
	c.wall.advance(25 * time.Hour)
	list := must[[]auth.JoinRecord](t)(c.ListTokens(t.Context()))
	if len(list) != 2 { // the short one ran out more than a day ago
		t.Errorf("%d tokens: %+v", len(list), list)
	}
	kept := func() int {
		rows, _, err := c.tokens.List(t.Context())
		runtest.OK(t, err)
		return len(rows)
	}
	if n := kept(); n != 3 {
		t.Errorf("%d tokens are kept: this clock may be wrong", n)
	}
	id := strings.Split(long, ".")[2]
	runtest.OK(t, c.DeleteToken(t.Context(), id))
	if err := c.DeleteToken(t.Context(), id); !errors.Is(err, store.ErrNotFound) {
		t.Errorf("deleted twice: %v, want ErrNotFound", err)
	}
	if err := c.DeleteToken(t.Context(), "../nodes/x y"); err == nil {
		t.Error("a key that is none was accepted")
	}
	c.wall.advance(60 * 24 * time.Hour)
	c.Master.opts.Clock = must[*pki.Clock](t)(pki.NewClock(pki.ClockOptions{Build: time.Now(), Wall: func() time.Time { return time.Now().AddDate(10, 0, 0) }}))
	if list := must[[]auth.JoinRecord](t)(c.ListTokens(t.Context())); len(list) > 0 || kept() != 2 {
		t.Errorf("with an untrusted clock, %d tokens are shown and %d kept", len(list), kept())
	}
	c.Master.opts.Clock = nil
	eventually(t, "tokens that expired long ago are forgotten", func() string {
		if list := must[[]auth.JoinRecord](t)(c.ListTokens(t.Context())); len(list) > 0 || kept() > 0 {
			return fmt.Sprintf("%d shown, %d kept", len(list), kept())
		}
		return ""
	})
}

func TestPutTopologyRefusesAnOldRevision(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	first := c.Topology()
	next := first
	next.Name = "cabin"
	got := must[topology.ClusterTopology](t)(c.PutTopology(t.Context(), next))
	if got.Name != "cabin" || got.Revision <= first.Revision || len(got.MasterNodes) != 1 || got.MasterNodes[0] != "main" {
		t.Errorf("PutTopology = %+v, want the name cabin, a newer revision and main as the only master", got)
	}
	if _, err := c.PutTopology(t.Context(), next); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("an old revision: %v, want ErrTransition", err)
	}
	next.Revision, next.Name = 0, "hut"
	if got := must[topology.ClusterTopology](t)(c.PutTopology(t.Context(), next)); got.Name != "hut" {
		t.Errorf("PutTopology without a revision = %+v, want the name hut", got)
	}
	if v, ok := c.watchers.value("topology/cluster"); !ok || v.(topology.ClusterTopology).Name == "" {
		t.Errorf("the watchers received %+v", v)
	}
}

// An active alert is one record, however often it is raised.
func TestRepeatedAlertIsOneRecord(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	a := workload.Alert{Kind: "Test", Node: b.id, Severity: workload.SeverityWarning, Message: "first"}
	raise := func(message string) {
		a.Message = message
		c.raise(t.Context(), a)
		eventually(t, "the alert", func() string {
			if r, ok := c.alerts.Get("Test-" + b.id); !ok || r.Value.Message != message {
				return "not " + message
			}
			return ""
		})
	}
	raise("first")
	first, _ := c.alerts.Get("Test-" + b.id)
	before := c.revision()
	raise("first")
	if c.revision() != before {
		t.Error("it was written again")
	}
	c.wall.advance(time.Hour)
	raise("second")
	if r, _ := c.alerts.Get("Test-" + b.id); !r.Value.RaisedAt.Equal(first.Value.RaisedAt) || r.Value.NodeName != "kitchen" {
		t.Errorf("with other words it is another alert: %+v", r.Value)
	}
	if c.waitForEvent("Alert kitchen first"); c.watchers.heard("Alert kitchen second") {
		t.Error("the log has it twice")
	}
	r := b.report()
	r.Alerts = []workload.Alert{{ID: "own", Kind: "Own", Message: "hot"}}
	b.send(r)
	if list := c.Alerts(); len(list) != 2 || list[1].NodeName != "kitchen" || list[1].Node != b.id {
		t.Errorf("alerts = %+v, want two, the second from the node kitchen", list)
	}
	// They go with the node.
	runtest.OK(t, c.Leave(t.Context(), b.connection, b.id))
	eventually(t, "no alerts", func() string {
		if list := c.Alerts(); len(list) > 0 {
			return list[0].Message
		}
		if !c.watchers.heard("Alert kitchen cleared: second") {
			return "the log does not have the end"
		}
		return ""
	})
}

// No alert is left of a master whose place another one has taken
// after a restore, and one of a node without a record can be acknowledged.
func TestReplacedMasterLeavesNoAlert(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	for _, node := range []string{c.self, b.id, "n-gone"} {
		a := workload.Alert{ID: alertID("Test", node), Kind: "Test", Node: node}
		if _, _, err := mirror.Put(t.Context(), c.alerts, a.ID, func(workload.Alert) workload.Alert { return a }, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.AcknowledgeAlert(t.Context(), alertID("Test", b.id)); !errors.Is(err, topology.ErrTransition) {
		t.Errorf("that of a node of the cluster: %v, want ErrTransition", err)
	}
	if err := c.AcknowledgeAlert(t.Context(), alertID("Test", "n-gone")); err != nil {
		t.Error(err)
	}
	c.stop()
	revived := must[Revived](t)(Revive(t.Context(), c.store, Revival{Now: c.wall.now(), Node: topology.Node{
		ID: "n-fresh", Name: "main", IP: "10.0.0.9", Role: topology.RoleMaster,
	}}))
	if revived.Replaced.ID != c.self {
		t.Errorf("replaced is %+v", revived.Replaced)
	}
	left, _, err := c.alerts.Collection.List(t.Context())
	if err != nil || len(left) != 1 || left[0].Value.Node != b.id {
		t.Errorf("left are %+v, %v", left, err)
	}
}

// What apps had on a master whose place another one has taken after
// a restore is not replaced by an empty volume elsewhere.
func TestDataOfAReplacedMasterIsNotRecreatedEmpty(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	planned := workload.Instance{
		ID: "i-1", App: "shop", Service: "db", Slot: "1", Volumes: map[string]workload.Volume{"data": {}},
		Spec: workload.ContainerSpec{Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}},
	}
	c.stop()
	plans := store.NewCollection[workload.Plan](c.store, "plans", "plan")
	if _, _, err := plans.Put(t.Context(), c.self, workload.Plan{Node: c.self, Instances: []workload.Instance{planned}}); err != nil {
		t.Fatal(err)
	}
	reports := store.NewCollection[workload.Report](c.store, "reports", "report")
	if _, _, err := reports.Put(t.Context(), b.id, workload.Report{Node: b.id, Volumes: []string{"piccolo-shop-data"}}); err != nil {
		t.Fatal(err)
	}
	must[Revived](t)(Revive(t.Context(), c.store, Revival{Now: c.wall.now(), Node: topology.Node{
		ID: "n-fresh", Name: "main", IP: "10.0.0.9", Role: topology.RoleMaster,
	}}))
	left, err := store.NewCollection[workload.LeftData](c.store, "leftdata", "left-data").Get(t.Context(), c.self)
	runtest.OK(t, err)
	want := map[string]workload.LeftVolume{"piccolo-shop-data": {Others: []string{b.id}}}
	if left.Value.Name != "main" || !reflect.DeepEqual(left.Value.Volumes, want) {
		t.Errorf("left are %+v, want %+v", left.Value, want)
	}
}
