//go:build lab && long

package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// timeout bounds every wait, even on a busy machine. It is not a performance target.
const timeout = 90 * time.Second

// hostile would make an element, a request and an error, if a page read it as markup.
const hostile = `"'><img src=x onerror=alert(1) data-hostile>&amp;`

// ownLoad hides this machine's load average from a board, which would raise alerts about work that is not its own.
const ownLoad = "echo 0.10 0.10 0.10 1/100 1 >/run/loadavg && mount --bind /run/loadavg /proc/loadavg"

// shop is an app for a cluster of any size.
const shop = `
name: shop
services:
  web:
    image: localhost/web:1
    deploy: {replicas: 2, update_config: {monitor: 1s}}
  sensor:
    image: localhost/sensor:1
    deploy: {update_config: {monitor: 1s}}
`

// cluster is a running cluster whose first node is a master. Exactly one of lab and local is set.
type cluster struct {
	t     *testing.T
	lab   *lab.Lab
	local *nodetest.Cluster
	// names and urls are those of the nodes, from 0.
	names, urls []string
	// api is the first master's local socket.
	api    *client.HTTP
	caFile string
}

// start makes a cluster of one master and nodes-1 subs, which have the lab's images.
func start(t *testing.T, nodes int) *cluster { t.Helper(); return startMasters(t, nodes, 1) }

// startMasters is start with so many of the nodes as masters.
func startMasters(t *testing.T, nodes, masters int) *cluster {
	t.Helper()
	c := &cluster{t: t}
	if *inProcess {
		c.startLocal(nodes, masters)
	} else {
		c.startLab(nodes, masters, lab.Options{})
	}
	return c
}

func (c *cluster) startLab(nodes, masters int, boards lab.Options) {
	c.t.Helper()
	ctx := c.t.Context()
	c.lab = lab.Up(c.t, nodes, boards)
	for _, b := range c.lab.Boards() {
		b.Exec("sh", "-c", ownLoad)
	}
	run := func(b *lab.Board, command ...string) {
		if boards.Base == "" { // no systemd
			b.Spawn(append(command, "--foreground")...)
			return
		}
		b.Do("systemctl", "is-system-running", "--wait")
		b.Exec(command...)
	}
	first, host := c.lab.Board(1), c.lab.Host(1, timeout)
	c.t.Cleanup(host.Close)
	run(first, "piccolo", "init", "--name", first.Name, "--advertise", first.Address())
	c.must(host.NodeReady(ctx, timeout, first.Name))
	tokens, err := host.JoinTokens(ctx)
	c.must(err)
	for i, b := range c.lab.Boards() {
		c.names, c.urls = append(c.names, b.Name), append(c.urls, "https://"+b.Address()+":7443")
		if i > 0 {
			role := topology.RoleSub
			if i < masters {
				role = topology.RoleMaster
			}
			run(b, "piccolo", "join", first.Address(), "--token", tokens[role], "--role", string(role), "--name", b.Name)
			c.must(host.NodeReady(ctx, timeout, b.Name))
		}
		b.Containers(0)
	}
	if masters > 2 {
		c.must(host.MastersVote(ctx, timeout, masters))
	}
	c.api, err = host.Client()
	c.must(err)
	c.caFile = fmt.Sprintf("/proc/%d/root/var/lib/piccolo/%s", first.InitPID(), pki.CACrtFile)
}

func (c *cluster) startLocal(nodes, masters int) {
	c.t.Helper()
	c.local = nodetest.New(c.t, 1)
	for i := range nodes {
		switch {
		case i >= masters:
			c.local.Add(fmt.Sprintf("board%d", i+1))
		case i > 0:
			c.local.AddMaster(fmt.Sprintf("board%d", i+1))
		}
		n := c.local.Node(i)
		for _, image := range []string{"web", "sensor", "worker"} {
			n.Podman.PutImage(podman.Image{Names: []string{"localhost/" + image + ":1"}})
		}
		c.local.WaitStatus(n, topology.StatusReady)
		c.names, c.urls = append(c.names, n.Name), append(c.urls, fmt.Sprintf("https://127.0.1.%d:%d", i+1, n.Options.APIPort))
	}
	c.api, c.caFile = c.local.Master().API(), filepath.Join(c.local.Master().Options.DataDir, pki.CACrtFile)
}

// switchNamespace is the network from which the boards are reached.
func (c *cluster) switchNamespace() string { return "/run/netns/pl-" + c.lab.Name + "-sw" }

// needsBoards skips a test that cannot do with a cluster in this process.
func needsBoards(t *testing.T) {
	t.Helper()
	if *inProcess {
		t.Skip("needs the lab's boards")
	}
}

// with is the same cluster for a subtest.
func (c *cluster) with(t *testing.T) *cluster {
	sub := *c
	if sub.t = t; c.lab != nil {
		sub.lab = c.lab.With(t)
	}
	return &sub
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) eventually(what string, problem func() error) {
	c.t.Helper()
	c.must(lab.Poll(c.t.Context(), timeout, what, problem))
}

// kill ends the daemon of a node, counted from 0, without a goodbye.
func (c *cluster) kill(node int) {
	c.t.Helper()
	if c.lab != nil {
		c.lab.Board(node + 1).Kill(lab.Piccolo)
	} else {
		c.local.Node(node).Kill()
	}
}

// deploy deploys a Compose file without configs and secrets, and waits until its instances run.
func (c *cluster) deploy(file string) {
	c.t.Helper()
	ctx, dir := c.t.Context(), c.t.TempDir()
	path := filepath.Join(dir, "compose.yaml")
	c.must(os.WriteFile(path, []byte(strings.TrimSpace(file)), 0o600))
	loaded, err := compose.Load(ctx, compose.Options{Files: []string{path}, Dir: dir})
	c.must(err)
	_, err = c.api.Deploy(ctx, loaded.App, false)
	c.must(err)
	c.eventually(loaded.App.Name+" runs", func() error {
		instances, err := c.api.Instances(ctx, loaded.App.Name)
		if err != nil || len(instances.Value) == 0 {
			return fmt.Errorf("it has no instance (%v)", err)
		}
		for _, i := range instances.Value {
			if i.State != workload.StateRunning && i.State != workload.StateHealthy {
				return fmt.Errorf("%+v", i)
			}
		}
		return nil
	})
}

// key makes a key with these rights, named after the role, and returns its token.
func (c *cluster) key(rights auth.Rights) string {
	c.t.Helper()
	key, err := c.api.CreateKey(c.t.Context(), api.KeyRequest{Name: string(rights.Role) + "-key", Rights: &rights})
	c.must(err)
	return key.Token
}

// user makes a user, and returns the password.
func (c *cluster) user(name string, rights auth.Rights) string {
	c.t.Helper()
	password := "the password of " + name
	_, err := c.api.AddUser(c.t.Context(), api.UserRequest{Name: name, Rights: rights})
	c.must(err)
	_, err = c.api.PatchUser(c.t.Context(), name, api.UserPatch{Password: &password})
	c.must(err)
	return password
}

// as is a new browser that is signed in with a key of a role.
func (c *cluster) as(role auth.Role) *browser {
	c.t.Helper()
	b := c.browser()
	b.signIn(c.key(auth.Rights{Role: role}))
	return b
}
