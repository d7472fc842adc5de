package daemon_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// newKeys stops n and replaces the cluster's keys.
func newKeys(t testing.TB, n *nodetest.Node, progress func(string)) (setup.NewKeysResult, error) {
	return setup.NewKeys(bounded(t), setup.NewKeysOptions{Options: n.Options, Stop: func(context.Context) error { return n.Stop() }, Progress: progress})
}

// rekey joins n with --rekey, which stops it unless the master refuses.
func rekey(t testing.TB, n *nodetest.Node, with setup.InitResult, progress func(string)) error {
	_, err := setup.Join(bounded(t), setup.JoinOptions{
		Options: n.Options, Master: with.API, Token: with.JoinToken, Rekey: true,
		Stop: func(context.Context) error { return n.Stop() }, Progress: func(step string, _ bool) { progress(step) },
	})
	return err
}

func ignore(string) {}

// copyCard returns a copy of n's data directory.
func copyCard(t testing.TB, n *nodetest.Node) string {
	t.Helper()
	card := filepath.Join(t.TempDir(), "data")
	ok(t, exec.Command("cp", "-a", n.Options.DataDir, card).Run())
	return card
}

func readFile(t testing.TB, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	ok(t, err)
	return strings.TrimSpace(string(b))
}

// TestNewKeysLockOutAStolenMaster follows the manual for one stolen master of three.
func TestNewKeysLockOutAStolenMaster(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.With(t, 2, nodetest.Options{Log: true})
	first, second, stolen := threeMasters(t, c)
	sub, root, old := c.Node(1), first.API(), c.Init
	credentials := issueCredentials(t, c)
	_, err := root.PutFile(bounded(t), workload.KindSecret, "db-password", api.FileContent{Content: []byte("hunter2")})
	ok(t, err)

	_, err = newKeys(t, sub, ignore)
	refused(t, err, api.KindConflict, "is a sub")
	_, err = newKeys(t, first, ignore)
	refused(t, err, api.KindConflict, "3 masters vote")
	first.Start()
	waitState(t, first, first, topology.StatusReady)
	stolen.Kill()
	eventually(t, "the stolen master is removed", func() error { _, err := root.RemoveNode(bounded(t), stolen.ID); return err })
	var leader, standby *nodetest.Node
	await(t, first, "one voter and a standby", root.Nodes, func(all []topology.Node) bool {
		i := slices.IndexFunc(all, isReadyStandby)
		if leader, standby = first, second; i >= 0 && all[i].ID == first.ID {
			leader, standby = second, first
		}
		return i >= 0
	})
	_, err = newKeys(t, standby, ignore)
	refused(t, err, api.KindConflict, "is a standby")
	standby.Start()
	placed := deployOn(t, leader, sub)

	res, err := newKeys(t, leader, ignore)
	ok(t, err)
	if res.ClusterID != old.ClusterID || res.NodeID != leader.ID || res.Fingerprint == old.Fingerprint ||
		fmt.Sprint(res.Nodes, res.Masters, res.Secrets) != fmt.Sprintf("[%[1]s sub-1] [%[1]s] [db-password]", standby.Name) {
		t.Errorf("result = %+v, want the same IDs, a new fingerprint, both other nodes and db-password", res)
	}
	leader.Start()
	c.Init = res.InitResult
	waitState(t, leader, leader, topology.StatusReady)
	refusesOldKeys(t, c, leader, stolen, credentials)

	wrong := res.InitResult
	unknown, _, err := auth.NewJoinToken(auth.JoinOptions{Fingerprint: res.Fingerprint, Now: time.Now()})
	ok(t, err)
	wrong.JoinToken = unknown.Reveal()
	refused(t, rekey(t, sub, wrong, ignore), api.KindDenied, "unknown join token")
	refused(t, rekey(t, stolen, res.InitResult, ignore), api.KindConflict, "was removed")
	for _, n := range []*nodetest.Node{sub, standby} {
		ok(t, rekey(t, n, res.InitResult, ignore))
		n.Start()
		waitState(t, leader, n, topology.StatusReady)
		waitDemoted(t, n)
	}
	await(t, leader, "the instance has stayed", instancesOf(leader), func(all []workload.InstanceStatus) bool {
		return len(all) == 1 && all[0].Container == placed.Container && all[0].State.Runs()
	})
	patch(t, leader, standby.ID, api.NodePatch{Role: new(topology.RoleMaster)})
	waitNode(t, leader, standby.ID, "a standby again", isReadyStandby)
	for n, version := range map[*nodetest.Node]int{leader: 2, standby: 2, sub: 1} { // format 2 starts only on version 1
		if m, err := datadir.ReadMembership(n.Options.DataDir); err != nil || m.Version != version || m.ID != n.ID {
			t.Errorf("%s has %+v, %v", n.Name, m, err)
		}
	}

	var saved bytes.Buffer
	ok(t, leader.API().SaveBackup(bounded(t), &saved))
	ok(t, leader.Stop())
	isAudited(t, leader, auth.SelfWrite.String())
	if _, restored := c.Restore("fresh", &saved, recoveryKeyOf(t, leader)); restored.ClusterID != old.ClusterID || restored.Fingerprint != res.Fingerprint {
		t.Errorf("restored %+v", restored)
	}
}

// issueCredentials returns an administrator's token, an API key and a session.
func issueCredentials(t *testing.T, c *nodetest.Cluster) []string {
	root := c.Master().API()
	_, err := root.AddUser(bounded(t), api.UserRequest{Name: "anna", Rights: auth.Rights{Role: auth.RoleViewer}})
	ok(t, err)
	_, err = root.PatchUser(bounded(t), "anna", api.UserPatch{Password: new("correct horse")})
	ok(t, err)
	key, err := root.CreateKey(bounded(t), api.KeyRequest{Name: "anna"})
	ok(t, err)
	var session api.Session
	_, err = remote(t, c, key.Token).Do(bounded(t), http.MethodPost, "/api/v1/sessions", api.SignInRequest{Name: "anna", Password: "correct horse"}, &session)
	ok(t, err)
	all := []string{readFile(t, c.Init.AdminToken), key.Token, session.Token}
	for _, token := range all {
		_, err := dial(t, c, c.Init.API, token).Nodes(bounded(t))
		ok(t, err)
	}
	return all
}

func instancesOf(n *nodetest.Node) func(context.Context) (client.Answer[[]workload.InstanceStatus], error) {
	return func(ctx context.Context) (client.Answer[[]workload.InstanceStatus], error) {
		return n.API().Instances(ctx, "shop")
	}
}

// deployOn starts an instance on a node, from which it may then move as soon as the node is lost.
func deployOn(t *testing.T, leader, n *nodetest.Node) workload.InstanceStatus {
	app := oneService("shop")
	app.Services[0].Replicas, app.Services[0].Placement.Constraints = 1, []workload.Constraint{{Key: "node.labels.note", Value: "shop"}}
	for _, has := range []*nodetest.Node{n, leader} {
		has.Podman.PutImage(podman.Image{Names: []string{"localhost/web:1"}})
	}
	annotate(t, leader, n.ID, "shop")
	_, err := leader.API().Deploy(bounded(t), app, false)
	ok(t, err)
	defer annotate(t, leader, leader.ID, "shop")
	return await(t, leader, "the instance runs", instancesOf(leader), func(all []workload.InstanceStatus) bool {
		return len(all) == 1 && all[0].Node == n.ID && all[0].State.Runs()
	})[0]
}

// refusesOldKeys checks that nothing from before the new keys works on leader.
func refusesOldKeys(t *testing.T, c *nodetest.Cluster, leader, old *nodetest.Node, credentials []string) {
	_, err := remote(t, c, readFile(t, c.Init.AdminToken)).Nodes(bounded(t))
	ok(t, err)
	for _, token := range credentials {
		if _, err := dial(t, c, c.Init.API, token).Nodes(bounded(t)); kindOf(err) != api.KindUnauthenticated {
			t.Errorf("%.5s token: %v", token, err)
		}
	}

	if tokens, err := leader.API().Tokens(bounded(t)); err != nil || len(tokens) != 1 || !strings.Contains(c.Init.JoinToken, tokens[0].ID) {
		t.Errorf("join tokens: %+v, %v", tokens, err)
	}

	clock, err := pki.NewClock(pki.ClockOptions{})
	ok(t, err)
	identity, err := pki.LoadIdentity(c.Node(1).Options.DataDir)
	ok(t, err)
	source, err := pki.NewSource(identity, clock)
	ok(t, err)
	config, _, err := pki.EnrolTLS(c.Init.Fingerprint, clock)
	ok(t, err)
	config.GetClientCertificate = source.GetClientCertificate
	conn, err := pki.Dial(bounded(t), c.Init.API, config)
	ok(t, err)
	defer conn.Close()
	if _, err = conn.Read(make([]byte, 1)); !errors.Is(pki.Explain(err), pki.ErrOtherCluster) {
		t.Errorf("an old certificate: %v", err)
	}

	ok(t, leader.API().SaveBackup(bounded(t), new(bytes.Buffer))) // takes a snapshot
	sealer, err := store.LoadKeyFile(old.Path(datadir.StoreKeyFile))
	ok(t, err)
	for _, snapshot := range waitFiles(t, leader, "snapshots/[^.]*") {
		if info, err := store.VerifySnapshot(bounded(t), snapshot, sealer); err != nil || info.Records == 0 || info.Foreign != info.Records {
			t.Errorf("the old store key on %s: %+v, %v", snapshot, info, err)
		}
	}
	for key := range strings.Lines(readFile(t, old.Path(datadir.GossipFile))) {
		if !strings.HasPrefix(key, "#") && strings.Contains(readFile(t, leader.Path(datadir.GossipFile)), strings.TrimSpace(key)) {
			t.Error("an old gossip key is still in use")
		}
	}
}

func fingerprintOf(t testing.TB, n *nodetest.Node) string {
	m, err := datadir.ReadMembership(n.Options.DataDir)
	ok(t, err)
	return m.Fingerprint
}

// TestNewKeysSurvivePowerCuts copies the data directory at each step of both commands, as a power cut would leave it. Each
// copy must start with one complete set of keys, and must take the command again.
func TestNewKeysSurvivePowerCuts(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	m, sub := c.Master(), c.Node(1)
	annotate(t, m, sub.ID, "attic")
	firstKey := readFile(t, c.Init.RecoveryKey)
	type cut struct{ step, card string }
	var cuts []cut
	record := func(n *nodetest.Node) func(string) {
		cuts = nil
		return func(step string) { cuts = append(cuts, cut{step, copyCard(t, n)}) }
	}
	ok(t, sub.Stop())

	res, err := newKeys(t, m, record(m))
	ok(t, err)
	for _, x := range append(cuts, cut{"done", m.Options.DataDir}) {
		t.Log(x.step)
		m.Options.DataDir = x.card
		m.Start()
		waitNote(t, m, sub.ID, "attic")
		if isNew := fingerprintOf(t, m) == res.Fingerprint; isNew != (x.step == "done" || strings.HasPrefix(x.step, "installing")) ||
			recoveryKeyOf(t, m).Fingerprint != fingerprintOf(t, m) {
			t.Errorf("%s: new keys: %v, or the recovery key does not match", x.step, isNew)
		}
		c.Init = mustNewKeys(t, m)
		kept := filepath.Join(m.Path(datadir.OldKeysDir), "recovery-"+strings.TrimPrefix(res.ClusterID, "c-")+".key")
		if readFile(t, kept) != firstKey {
			t.Errorf("%s: the first recovery key is lost", x.step)
		}
	}
	m.Start()
	waitNote(t, m, sub.ID, "attic")

	ok(t, rekey(t, sub, c.Init, record(sub)))
	for _, x := range append(cuts, cut{"done", sub.Options.DataDir}) {
		t.Log(x.step)
		sub.Options.DataDir = x.card
		sub.Start()
		ok(t, sub.Err())
		ok(t, rekey(t, sub, c.Init, ignore))
		sub.Restart()
		waitMode(t, sub, "Online", "")
		ok(t, sub.Stop())
	}
}

func mustNewKeys(t testing.TB, n *nodetest.Node) setup.InitResult {
	t.Helper()
	res, err := newKeys(t, n, ignore)
	ok(t, err)
	return res.InitResult
}

// TestRekeyRefusesWrongTokensAndMasters tries the tokens of another cluster and of the old keys, and a master that has
// been superseded.
func TestRekeyRefusesWrongTokensAndMasters(t *testing.T) {
	runtest.Slow(t)
	c, other := nodetest.New(t, 1), nodetest.New(t, 1)
	first, standby := c.Master(), addStandby(c)
	waitNode(t, first, standby.ID, "a standby", isReadyStandby)
	refused(t, rekey(t, standby, other.Init, ignore), api.KindConflict, "does not know this node")
	if nodes, err := other.Master().API().Nodes(bounded(t)); err != nil || len(nodes.Value) != 1 {
		t.Errorf("the other cluster has %v, %v", nodes.Value, err)
	}

	first.Kill()
	recovers(t, standby, 2)
	_, err := newKeys(t, first, ignore)
	refused(t, err, api.KindConflict, "master standby has a quorum")
	if fingerprintOf(t, first) != c.Init.Fingerprint {
		t.Error("a refused command has replaced the keys")
	}

	// Both sides of a partition run the command. Neither may destroy the other's store.
	ok(t, standby.Stop())
	res := mustNewKeys(t, first)
	mustNewKeys(t, standby)
	first.Start()
	waitState(t, first, first, topology.StatusReady)
	refused(t, rekey(t, standby, res, ignore), api.KindConflict, "older than this node's")
}
