package daemon_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/container"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// clusterToken is one with which a cluster joins the one of n.
func clusterToken(t *testing.T, n *nodetest.Node) string {
	t.Helper()
	token, err := n.API().CreateToken(bounded(t), api.TokenRequest{Role: auth.RoleCluster})
	ok(t, err)
	if !strings.Contains(token.JoinCommand, "piccolo cluster join ") {
		t.Errorf("the line to type is %s", token.JoinCommand)
	}
	return token.Token
}

// childIs waits until n reports a state of the child that satisfies want.
func childIs(t *testing.T, n *nodetest.Node, name, what string, want func(workload.ChildCluster) bool) (c workload.ChildCluster) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s reports that %s is %s", n.Name, name, what), func() (err error) {
		if c, err = n.API().ChildCluster(bounded(t), name); err == nil && !want(c) {
			err = fmt.Errorf("it is %+v", c)
		}
		return err
	})
	return c
}

func live(c workload.ChildCluster) bool { return c.Connected && len(c.Summary.Nodes) > 0 }

// TestClustersJoinAtOnce: none is turned away because of the others, and a name still goes to one only.
func TestClustersJoinAtOnce(t *testing.T) {
	t.Parallel()
	parent := nodetest.New(t, 1).Master()
	var joins []workload.ClusterRegistration
	for i, name := range []string{"farm", "barn", "mill", "shop", "shop"} {
		id := fmt.Sprint("cluster-", i)
		joins = append(joins, workload.ClusterRegistration{ID: id, Name: name, Token: clusterToken(t, parent), Credential: auth.HashSecret(auth.Secret(id))})
	}
	errs := make([]error, len(joins))
	var all sync.WaitGroup
	for i, r := range joins {
		all.Go(func() { _, errs[i] = parent.API().RegisterCluster(bounded(t), r) })
	}
	all.Wait()
	ok(t, errors.Join(errs[:3]...))
	if (errs[3] == nil) == (errs[4] == nil) {
		t.Fatalf("two of one name: %v", errs[3:])
	}
	refused(t, cmp.Or(errs[3:]...), api.KindConflict, "has a child cluster named shop")
}

// A cluster joins another one, which sees it, asks it, and loses it again; any master will do.
func TestChildJoinsAndLeavesItsParent(t *testing.T) {
	t.Parallel()
	parent, child := nodetest.New(t, 1), nodetest.New(t, 2)
	other := parent.AddMaster("other")
	join := func(c *nodetest.Cluster, master, token, name string) error {
		_, err := c.Master().API().JoinParent(bounded(t), workload.ParentRequest{Master: master, Token: token, Name: name})
		return err
	}
	token, back := clusterToken(t, parent.Master()), clusterToken(t, child.Master())
	refused(t, join(parent, parent.Init.API, token, "loop"), api.KindInvalid, "own parent")
	refused(t, join(child, parent.Init.API, parent.Init.JoinToken, "farm"), api.KindDenied, "role")
	ok(t, join(child, parent.Init.API, token, "farm"))
	refused(t, join(child, parent.Init.API, token, "farm"), api.KindConflict, "piccolo cluster detach")
	refused(t, join(parent, child.Init.API, back, "home"), api.KindConflict, "cannot be both a parent and a child")

	for _, n := range []*nodetest.Node{parent.Master(), other} {
		if c := childIs(t, n, "farm", "connected", live); len(c.Summary.Nodes) != 2 || c.Summary.Version != "test" {
			t.Errorf("%s reports the summary %+v", n.Name, c.Summary)
		}
		below := n.API().Below("farm")
		upload := container.WriteRequest{Target: container.Target{App: "none", Service: "web"}, Path: "/tmp", Archive: strings.NewReader("")}
		if _, err := container.Write.Call(bounded(t), below, upload); err == nil { // it must not cut the child off
			t.Error("an upload to a missing service succeeded")
		}
		nodes, err := below.Nodes(bounded(t))
		ok(t, err)
		if len(nodes.Value) != 2 || nodes.Value[0].ID != child.Master().ID {
			t.Errorf("by way of %s its nodes are %+v", n.Name, nodes.Value)
		}
		_, err = below.CreateToken(bounded(t), api.TokenRequest{})
		refused(t, err, api.KindDenied, "only the cluster's own administrators")
		_, err = n.API().Below("nowhere").Nodes(bounded(t))
		refused(t, err, api.KindNotFound, "piccolo cluster ls")
	}
	_, err := child.Master().API().CreateToken(bounded(t), api.TokenRequest{Role: auth.RoleCluster})
	refused(t, err, api.KindConflict, "cannot have children")
	topo, err := parent.Master().API().Topology(bounded(t))
	ok(t, err)
	if !slices.Equal(topo.Value.ChildClusters, []string{"farm"}) {
		t.Errorf("the parent's topology is %+v", topo.Value)
	}

	third := nodetest.New(t, 1)
	refused(t, join(third, parent.Init.API, token, "barn"), api.KindDenied, "tokens are single-use")
	refused(t, join(third, parent.Init.API, clusterToken(t, parent.Master()), "farm"), api.KindConflict, "--name")

	ok(t, child.Master().Stop())
	away := childIs(t, other, "farm", "away", func(c workload.ChildCluster) bool { return !c.Connected })
	if away.AsOf.IsZero() || len(away.Summary.Nodes) != 2 {
		t.Errorf("unexpected state of the disconnected child: %+v", away)
	}
	_, err = other.API().Below("farm").Nodes(bounded(t))
	refused(t, err, api.KindUnavailable, "last seen at")
	child.Master().Start()
	childIs(t, other, "farm", "back", live)

	ok(t, child.Master().API().LeaveParent(bounded(t)))
	_, err = other.API().ChildCluster(bounded(t), "farm")
	refused(t, err, api.KindNotFound, "")
	ok(t, join(child, parent.Init.API, clusterToken(t, parent.Master()), "farm"))
	childIs(t, other, "farm", "back", live)

	ok(t, other.API().RemoveCluster(bounded(t), "farm"))
	eventually(t, "the child learns that it was removed", func() error {
		list, err := child.Master().API().Clusters(bounded(t))
		if err == nil && (list.Parent == nil || list.Parent.Connected || !strings.Contains(list.Parent.Trouble, "no longer registered with its parent")) {
			err = fmt.Errorf("its parent is %+v", list.Parent)
		}
		return err
	})
	ok(t, child.Master().API().LeaveParent(bounded(t)))
	ok(t, join(child, parent.Init.API, clusterToken(t, parent.Master()), "farm"))
	childIs(t, parent.Master(), "farm", "a child again", live)
}

// clusterAppIs waits until the parent reports a state of the app in its only child that satisfies want.
func clusterAppIs(t *testing.T, parent *nodetest.Node, name, what string, want func(workload.ClusterAppState) bool) {
	t.Helper()
	eventually(t, fmt.Sprintf("%s is %s", name, what), func() error {
		list, err := parent.API().ClusterApps(bounded(t))
		if err != nil {
			return err
		}
		i := slices.IndexFunc(list, func(s workload.ClusterAppStatus) bool { return s.Name == name })
		if i < 0 || len(list[i].Clusters) != 1 || !want(list[i].Clusters[0]) {
			return fmt.Errorf("there are %+v", list)
		}
		return nil
	})
}

func runsCurrent(s workload.ClusterAppState) bool { return s.Current && s.State == workload.AppRunning }

func hasReason(reason string) func(workload.ClusterAppState) bool {
	return func(s workload.ClusterAppState) bool { return strings.Contains(s.Reason, reason) }
}

// Changes to a child's apps since the parent's backup remain until the next deploy.
func TestRestoredParentKeepsAChildsChanges(t *testing.T) {
	runtest.Slow(t)
	parent, child := nodetest.New(t, 1), nodetest.New(t, 1)
	burnt, there := parent.Master(), child.Master().API()
	_, err := there.JoinParent(bounded(t), workload.ParentRequest{Master: parent.Init.API, Token: clusterToken(t, burnt), Name: "farm"})
	ok(t, err)
	deploy := func(name, value string) {
		t.Helper()
		app := everywhere(name)
		app.Services[0].Spec.Env = map[string]string{"VALUE": value}
		_, err := parent.Master().API().PutClusterApp(bounded(t), workload.ClusterApp{App: app})
		ok(t, err)
		clusterAppIs(t, parent.Master(), name, "in the child", func(s workload.ClusterAppState) bool { return s.Current })
	}
	has := func(name, want string) {
		t.Helper()
		app, err := there.App(bounded(t), name)
		ok(t, err)
		if got := app.Value.Spec.Services[0].Spec.Env["VALUE"]; got != want {
			t.Errorf("the child has %s with %s, want %s", name, got, want)
		}
	}
	deploy("removed", "1")
	deploy("updated", "1")
	var saved bytes.Buffer
	ok(t, burnt.API().SaveBackup(bounded(t), &saved))
	ok(t, burnt.API().RemoveClusterApp(bounded(t), "removed"))
	deploy("updated", "2")
	deploy("added", "1")
	childIs(t, burnt, "farm", "without the removed app", func(c workload.ChildCluster) bool { return len(c.Summary.Apps) == 2 && len(c.Summary.ParentApps) == 2 })

	burnt.Kill()
	fresh, _ := parent.Restore("fresh", &saved, recoveryKeyOf(t, burnt), func(n *nodetest.Node) { n.Options.APIPort = burnt.Options.APIPort })
	childIs(t, fresh, "farm", "connected", live)
	deploy("witness", "1") // whatever else was due has been handed down before
	clusterAppIs(t, fresh, "updated", "newer in the child", hasReason("has a newer revision"))
	clusterAppIs(t, fresh, "removed", "not given again", hasReason("was restored after the last deploy"))
	has("updated", "2")
	has("added", "1")
	deploy("updated", "3")
	has("updated", "3")
}

// A parent's app runs in the clusters that match, and what is done to it there remains until there is a
// newer revision.
func TestParentsAppRunsInMatchingClusters(t *testing.T) {
	runtest.Slow(t)
	parent, child := nodetest.New(t, 1), nodetest.New(t, 2)
	here, there := parent.Master().API(), child.Master().API()
	_, err := there.JoinParent(bounded(t), workload.ParentRequest{Master: parent.Init.API, Token: clusterToken(t, parent.Master()), Name: "farm", Labels: map[string]string{"site": "farm"}})
	ok(t, err)
	environment := func(app workload.App, value string) workload.App {
		app.Services[0].Spec.Env = map[string]string{"VALUE": value}
		return app
	}
	put := func(name, value string) {
		t.Helper()
		_, err := here.PutClusterApp(bounded(t), workload.ClusterApp{App: environment(everywhere(name), value), Selector: map[string]string{"site": "farm"}})
		ok(t, err)
	}
	is := func(name, what string, want func(workload.ClusterAppState) bool) {
		t.Helper()
		clusterAppIs(t, parent.Master(), name, what, want)
	}
	value := func(name string) string {
		app, err := there.App(bounded(t), name)
		ok(t, err)
		return app.Value.Spec.Services[0].Spec.Env["VALUE"]
	}

	_, err = there.Deploy(bounded(t), everywhere("own"), false)
	ok(t, err)
	put("own", "1")
	is("own", "the child's own", hasReason("its own app with this name"))
	_, err = here.Below("farm").Deploy(bounded(t), environment(everywhere("own"), "9"), false)
	ok(t, err) // this does not change its owner
	put("own", "2")
	put("shop", "1")
	is("shop", "running", runsCurrent)
	is("own", "still the child's own", hasReason("its own app with this name"))
	if got := value("own"); got != "9" {
		t.Errorf("the child's own app was replaced: %s", got)
	}

	_, err = here.PutClusterApp(bounded(t), workload.ClusterApp{App: everywhere("shop"), Selector: map[string]string{"site": "fram"}})
	refused(t, err, api.KindInvalid, "no child cluster matches site=fram")

	_, err = there.StopApp(bounded(t), "shop")
	ok(t, err)
	is("shop", "stopped", func(s workload.ClusterAppState) bool { return s.State == workload.AppStopped })
	put("shop", "2")
	is("shop", "stopped there", hasReason("is stopped on the child cluster"))
	if got := value("shop"); got != "1" {
		t.Errorf("a stopped app was given revision %s", got)
	}
	_, err = there.StartApp(bounded(t), "shop")
	ok(t, err)
	is("shop", "running again", runsCurrent)

	ok(t, child.Master().Stop())
	childIs(t, parent.Master(), "farm", "away", func(c workload.ChildCluster) bool { return !c.Connected })
	put("shop", "3")
	is("shop", "waiting for the cluster", hasReason("receives the app when it reconnects"))
	child.Master().Start()
	is("shop", "running after the cut", runsCurrent)
	if got := value("shop"); got != "3" {
		t.Errorf("after the cut it has revision %s", got)
	}

	_, err = here.PatchCluster(bounded(t), "farm", api.ClusterPatch{Labels: map[string]*string{"site": nil}})
	ok(t, err)
	eventually(t, "the app goes with the label", func() error {
		if app, err := there.App(bounded(t), "shop"); err == nil {
			return fmt.Errorf("it is %s", app.Value.State)
		}
		_, err := there.App(bounded(t), "own")
		return err
	})
}
