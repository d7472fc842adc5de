package daemon_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

// TestClusterSupportsEverydayOperations covers the everyday use of one cluster. The subtests share it and run in
// order.
func TestClusterSupportsEverydayOperations(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 3)
	for i := range 3 {
		n := c.WaitStatus(c.Node(i), topology.StatusReady)
		if n.Name != c.Node(i).Name || n.AppliedRevision != n.PlanRevision || n.LastHeartbeat == nil || n.Usage == nil || n.Resources.CPU == 0 || n.Platform.Kernel == "" {
			t.Errorf("%s: node = %+v, want its name, an applied plan, a heartbeat, usage, resources and platform", c.Node(i).Name, n)
		}
	}
	t.Run("status", func(t *testing.T) {
		waitMode(t, c.Master(), "Online", "")
		st, err := c.Master().API().Status(bounded(t))
		ok(t, err)
		if st.Value.Nodes[topology.StatusReady] != 3 || len(st.Value.Cluster.SubNodes) != 2 || st.AsOf != nil {
			t.Errorf("status = %+v, want a current one with 3 ready nodes and 2 subs", st)
		}
	})
	t.Run("containers", func(t *testing.T) { containers(t, c) })
	t.Run("configuration", func(t *testing.T) { configuration(t, c) })
	t.Run("over the network", func(t *testing.T) { overTheNetwork(t, c) })
	t.Run("on a sub", func(t *testing.T) { onASub(t, c) })
	t.Run("join again", func(t *testing.T) { joinAgain(t, c) })
	t.Run("admin token", func(t *testing.T) { adminToken(t, c) })
	t.Run("check of a member", func(t *testing.T) { checkOfAMember(t, c) })
	t.Run("interrupted checks", func(t *testing.T) { interruptedChecks(t, c) })
	t.Run("clock far ahead", func(t *testing.T) { clockFarAhead(t, c) })
	t.Run("two daemons", func(t *testing.T) {
		for i := range 2 {
			o := c.Node(i).Options
			o.RunDir = t.TempDir()
			if err := daemon.Run(bounded(t), o); !errors.Is(err, datadir.ErrLocked) || !strings.Contains(err.Error(), o.DataDir) {
				t.Errorf("%s: second Run = %v, want ErrLocked with the data directory", c.Node(i).Name, err)
			}
			if err := setup.Reset(bounded(t), o); !errors.Is(err, datadir.ErrLocked) {
				t.Errorf("reset of %s under its daemon: %v, want ErrLocked", c.Node(i).Name, err)
			}
		}
	})
	t.Run("private files", func(t *testing.T) {
		for i := range 2 {
			private(t, c.Node(i).Options.DataDir)
		}
	})
}

// private checks that only the owner can access the files in dir.
func private(t *testing.T, dir string) {
	t.Helper()
	ok(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %s", path, info.Mode())
		}
		return err
	}))
}

// containers checks that the master reports the containers of a sub, and their exit.
func containers(t *testing.T, c *nodetest.Cluster) {
	sub := c.Node(1)
	id := sub.Podman.Run(t, podmantest.Spec{Name: "web"})
	see := func(want string) {
		waitContainer(t, c.Master(), "container "+want, func(x workload.Container) bool {
			return x.ID == id && x.State == want && x.NodeName == "sub-1" && (want != "running" || x.Stats != nil)
		})
	}
	see("running")
	sub.Podman.Act(t, podmantest.Stop, id, "")
	see("exited")
}

// configuration checks that every node applies and confirms the settings made through the API.
func configuration(t *testing.T, c *nodetest.Cluster) {
	api1 := c.Master().API()
	n, err := api1.PatchNode(bounded(t), "sub-1", api.NodePatch{Labels: map[string]*string{"zone": new("kitchen")}, LogLevel: new("debug")})
	ok(t, err)
	if n.Labels["zone"] != "kitchen" {
		t.Errorf("node = %+v, want the label zone=kitchen", n)
	}
	topo, err := api1.Topology(bounded(t))
	ok(t, err)
	topo.Value.Config.HeartbeatInterval, topo.Value.Config.LogLevel = topology.Duration(5*time.Second), "error"
	topo.Value.Name = "renamed"
	_, err = api1.PutTopology(bounded(t), topo.Value)
	ok(t, err)
	await(t, c.Node(1), "a sub shows the cluster's new name", c.Node(1).API().Topology, func(top topology.ClusterTopology) bool {
		return top.Name == "renamed"
	})
	await(t, c.Master(), "every node has applied its plan", api1.Nodes, func(all []topology.Node) bool {
		behind := slices.ContainsFunc(all, func(n topology.Node) bool { return n.AppliedRevision != n.PlanRevision || n.ApplyError != "" })
		return !behind && c.Node(1).Level.Level() == slog.LevelDebug && c.Node(2).Level.Level() == slog.LevelError
	})
	topo.Value.Config.HeartbeatInterval, topo.Value.Revision = topology.Duration(time.Second), 0
	_, err = api1.PutTopology(bounded(t), topo.Value)
	refused(t, err, api.KindInvalid, "minimum is 5s")
}

// overTheNetwork checks that remote access requires the admin token that init wrote.
func overTheNetwork(t *testing.T, c *nodetest.Cluster) {
	admin := overTLS(t, c, c.Master())
	list, err := admin.Nodes(bounded(t))
	if err != nil || len(list.Value) != 3 {
		t.Errorf("list = %+v, %v, want 3 entries", list, err)
	}
	metrics, err := admin.Metrics(bounded(t))
	ok(t, err)
	for _, want := range []string{`piccolo_nodes{status="Ready"} 3`, "piccolo_sessions 3", "etcd_", "go_goroutines", "piccolo_gossip_members"} {
		if !strings.Contains(string(metrics), want) {
			t.Errorf("/metrics has no %q", want)
		}
	}
	ok(t, admin.Ready(bounded(t)))
	for _, token := range []string{"", c.Init.JoinToken} {
		_, err := dial(t, c, c.Init.API, token).Nodes(bounded(t))
		refused(t, err, api.KindUnauthenticated, "")
	}
	refused(t, admin.Leave(bounded(t)), api.KindDenied, "")
	// A deleted token admits no board.
	created, err := admin.CreateToken(bounded(t), api.TokenRequest{Description: "garage"})
	if err != nil || !strings.HasPrefix(created.JoinCommand, "piccolo join "+c.Init.API+" --token pic1.") {
		t.Errorf("created token = %+v, %v, want a join command for %s", created, err, c.Init.API)
	}
	ok(t, admin.DeleteToken(bounded(t), created.ID))
	late := c.Prepare("late")
	o := c.JoinOptions(late)
	o.Token = created.Token
	if _, err := setup.Join(bounded(t), o); err == nil || !strings.Contains(err.Error(), "deleted") {
		t.Errorf("a deleted token: %v", err)
	}
	// etcd's client port is not on the network, and its peer port wants a
	// certificate.
	conn, err := tls.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", c.Master().Options.EtcdPeerPort), &tls.Config{InsecureSkipVerify: true})
	if err == nil {
		_, err = conn.Read(make([]byte, 1))
		_ = conn.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "certificate required") && !strings.Contains(err.Error(), "bad certificate") {
		t.Errorf("a stranger at etcd's peer port: %v", err)
	}
}

// onASub checks that a sub answers from its cached view, and refers other requests to a master.
func onASub(t *testing.T, c *nodetest.Cluster) {
	sub := c.Node(1).API()
	eventually(t, "the sub knows the cluster's settings", func() error {
		here, err := sub.Topology(bounded(t))
		there, err2 := c.Master().API().Topology(bounded(t))
		if err = errors.Join(err, err2); err != nil {
			return err
		}
		if here.Value.Config != there.Value.Config || !slices.Equal(here.Value.SubNodes, there.Value.SubNodes) {
			return fmt.Errorf("%+v, but the master says %+v", here.Value, there.Value)
		}
		return nil
	})
	list, err := sub.Nodes(bounded(t))
	if err != nil || len(list.Value) < 3 || list.AsOf == nil || time.Since(*list.AsOf).Abs() > time.Minute {
		t.Errorf("list = %+v, %v, want at least 3 entries, dated within a minute", list, err)
	}
	st, err := sub.Status(bounded(t))
	if err != nil || st.Value.Self.Mode != "Online" || st.Value.Self.Master != c.Init.API || st.Value.Self.Role != topology.RoleSub {
		t.Errorf("own status = %+v, %v, want an online sub of %s", st.Value.Self, err, c.Init.API)
	}
	own, err := sub.Containers(bounded(t), "", false)
	if err != nil || len(own.Value) != 1 {
		t.Errorf("the node's own list = %+v, %v, want 1 entry", own, err)
	}
	_, err = sub.RemoveNode(bounded(t), "sub-2")
	refused(t, err, api.KindUnavailable, c.Init.API)
	metrics, err := sub.Metrics(bounded(t))
	if err != nil || !strings.Contains(string(metrics), "piccolo_online 1") || strings.Contains(string(metrics), "etcd_") {
		t.Errorf("metrics of a sub: %v", err)
	}
}

// tree is the content of every file below dir, by its path.
func tree(t testing.TB, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		info, statErr := os.Stat(path)
		if statErr == nil {
			out[strings.TrimPrefix(path, dir+"/")] = info.Mode().String() + " " + string(b)
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return out
}
