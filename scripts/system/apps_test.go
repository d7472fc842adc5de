//go:build lab

package system

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// shop is the app of these tests: two replicas that serve, one worker on each
// board, and a store whose data lie on one board.
const shop = `
name: shop
services:
  web:
    image: localhost/web:1
    environment: {VERSION: "1"}
    deploy: {replicas: 2, update_config: {monitor: 2s}}
  worker:
    image: localhost/worker:1
    deploy: {mode: global}
  store:
    image: localhost/sensor:1
    volumes: ["data:/data"]
volumes: {data: {}}
`

// deploy gives the master a Compose file and waits for the end of `piccolo
// deploy`.
func (c *cluster) deploy(file string, want expectation, flags ...string) lab.Output {
	c.t.Helper()
	return c.deployOn(c.Board(1), file, want, flags...)
}

// deployOn is deploy on another master.
func (c *cluster) deployOn(b *lab.Board, file string, want expectation, flags ...string) lab.Output {
	c.t.Helper()
	b.WriteFile("/root/compose.yaml", file)
	return c.expect(b, want, append([]string{"piccolo", "deploy", "--yes", "-f", "/root/compose.yaml"}, flags...)...)
}

// running are the running containers of piccolo's on some boards: the board's
// name and the container's, and Podman's id with the time of its start.
func (c *cluster) running(boards ...*lab.Board) map[string]string {
	c.t.Helper()
	out := map[string]string{}
	for _, b := range boards {
		text := b.Exec("podman", "ps", "--filter", "label="+workload.LabelCluster, "--format", "{{.Names}} {{.ID}} {{.StartedAt}}")
		for line := range strings.Lines(text) {
			name, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
			out[b.Name+"/"+name] = rest
		}
	}
	return out
}

// settled are the running containers once there are n: one that was replaced goes on until clients are led elsewhere.
func (c *cluster) settled(n int) map[string]string {
	c.t.Helper()
	var out map[string]string
	c.Eventually(ready, fmt.Sprintf("%d containers run", n), func() error {
		if out = c.running(c.Boards()...); len(out) != n {
			return fmt.Errorf("these do: %v", out)
		}
		return nil
	})
	return out
}

// instances of an app as the first master knows them.
func (c *cluster) instances(app string) []workload.InstanceStatus {
	c.t.Helper()
	var d struct {
		Instances []workload.InstanceStatus `json:"instances"`
	}
	out := c.piccolo(c.Board(1), ok(), "app show "+app+" -o json").Out
	if err := json.Unmarshal([]byte(out), &d); err != nil {
		c.t.Fatalf("app show: %v: %s", err, out)
	}
	return d.Instances
}

// where are the names of the boards on which instances of a service are, in a
// state that counts as good.
func (c *cluster) where(app, service string) []string {
	c.t.Helper()
	var out []string
	for _, i := range c.instances(app) {
		if i.Service == service && (i.State == workload.StateHealthy || i.State == workload.StateRunning) {
			out = append(out, i.NodeName)
		}
	}
	slices.Sort(out)
	return out
}

// TestApps is the life of an app on four boards.
func TestApps(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 4, lab.Options{}), 4)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.chapter("deploy", (*cluster).deployApp)
	c.chapter("again", (*cluster).deployAgain)
	c.chapter("heal", (*cluster).appHeals)
	c.chapter("board", (*cluster).appMoves)
	c.chapter("update", (*cluster).appUpdates)
	c.chapter("bad", (*cluster).badUpdate)
	c.chapter("end", (*cluster).appEnds)
}

func (c *cluster) deployApp() {
	c.deploy(shop, ok("starts +web/1 ", "starts +store/1 "), "--dry-run")
	if got := c.running(c.Boards()...); len(got) > 0 {
		c.t.Errorf("a dry run started %v", got)
	}
	c.deploy(shop, ok("App shop is running: revision 1, 7 of 7 instances are ready"))
	if got := c.running(c.Boards()...); len(got) != 7 {
		c.t.Errorf("these run: %v", got)
	}
	if web := c.where("shop", "web"); len(web) != 2 || web[0] == web[1] {
		c.t.Errorf("web is on %v, not on two boards", web)
	}
	c.piccolo(c.Board(1), ok(`shop +1 +Running +store 1/1, web 2/2, worker 4/4`), "app ls")
}

func (c *cluster) deployAgain() {
	before := c.running(c.Boards()...)
	c.deploy(shop, ok("is up to date"))
	c.same(before, c.running(c.Boards()...))
}

// same holds that no container was started or recreated.
func (c *cluster) same(before, after map[string]string) {
	c.t.Helper()
	if !maps.Equal(before, after) {
		c.t.Errorf("containers were %v and are %v", before, after)
	}
}

func (c *cluster) appHeals() {
	victim := c.Board(2)
	name := ""
	for key := range c.running(victim) {
		if strings.Contains(key, "worker") {
			_, name, _ = strings.Cut(key, "/")
		}
	}
	before := c.running(victim)
	victim.Exec("podman", "kill", name)
	c.Eventually(ready, "the worker runs again", func() error {
		after := c.running(victim)
		if id := after[victim.Name+"/"+name]; id == "" || id == before[victim.Name+"/"+name] {
			return fmt.Errorf("there are %v", after)
		}
		return nil
	})
	// A daemon that starts again finds its containers as they are.
	before = c.running(victim)
	victim.Kill("piccolo")
	victim.Spawn("piccolo", "run")
	c.online(victim)
	c.states(ready, isReady, victim)
	c.same(before, c.running(victim))
	// If the restart took longer than move_after, a second copy was placed elsewhere and is about to be removed.
	c.Eventually(ready, "no second copy is left", func() error {
		if listed, running := c.instances("shop"), c.running(c.Boards()...); len(listed) != 7 || len(running) != 7 {
			return fmt.Errorf("%d instances are listed, and these run: %v", len(listed), running)
		}
		return nil
	})
}

// appMoves checks that a dead board's replica moves, that its bound instances stay, and that nothing runs twice after
// its return.
func (c *cluster) appMoves() {
	at := c.where("shop", "web")
	i := slices.IndexFunc(at, func(name string) bool { return name != c.Board(1).Name })
	var dead *lab.Board
	var others []*lab.Board
	for _, b := range c.Boards() {
		if b.Name == at[i] {
			dead = b
		} else {
			others = append(others, b)
		}
	}
	before := c.running(others...)
	dead.PowerCut()
	c.Eventually(ready, "the replica runs elsewhere", func() error {
		if now := c.where("shop", "web"); len(now) != 2 || slices.Contains(now, dead.Name) {
			return fmt.Errorf("web is on %v", now)
		}
		return nil
	})
	after := c.running(others...)
	for key, id := range before {
		if after[key] != id {
			c.t.Errorf("%s was touched when %s died: %q, then %q\n%s", key, dead.Name, id, after[key],
				c.Board(1).Exec("piccolo", "events"))
		}
	}
	dead.Start()
	run(dead)
	c.states(ready, isReady, dead)
	c.Eventually(ready, "everything is as it was wanted", func() error {
		if got := c.running(c.Boards()...); len(got) != 7 {
			return fmt.Errorf("these run: %v", got)
		}
		return nil
	})
}

func (c *cluster) appUpdates() {
	before := c.running(c.Boards()...)
	c.deploy(strings.Replace(shop, `VERSION: "1"`, `VERSION: "2"`, 1), ok("App shop is running: revision 2"))
	after := c.settled(len(before))
	for key, id := range before {
		if web := strings.Contains(key, "shop-web"); web == (after[key] == id) {
			c.t.Errorf("%s was %q and is %q", key, id, after[key])
		}
	}
	c.piccolo(c.Board(1), ok(`2 .*deploy`, `1 .*deploy`), "app history shop")
	c.piccolo(c.Board(1), ok("revision 3, 8 of 8"), "app scale shop web=3")
	c.piccolo(c.Board(1), ok("revision 4, 7 of 7"), "app rollback shop 2")
}

// badUpdate checks that a failing version is rolled back while the previous one keeps serving.
func (c *cluster) badUpdate() {
	good := c.settled(7)
	bad := strings.Replace(shop, "image: localhost/web:1", "image: localhost/web:1\n    entrypoint: [/app, worker, -exit-after, 100ms, -exit-code, '3']", 1)
	got := c.deploy(bad, fails(4, "revision 5 of app shop failed and was rolled back to revision 4"))
	if !strings.Contains(got.Out+got.Err, "exited with code 3") {
		c.t.Errorf("it doesn't say why: %s%s", got.Out, got.Err)
	}
	c.same(good, c.settled(len(good)))
	c.deploy(strings.Replace(shop, "localhost/web:1", "localhost/nothing:1", 1), fails(4, "revision 6 of app shop failed"))
	c.same(good, c.settled(len(good)))
	c.piccolo(c.Board(1), ok("App shop is running: revision 7"), "app rollback shop")
	c.same(good, c.settled(len(good)))
}

func (c *cluster) appEnds() {
	c.Board(2).Exec("podman", "run", "-d", "--name", "mine", "localhost/worker:1")
	c.piccolo(c.Board(1), ok("is stopping"), "app stop shop")
	c.Eventually(ready, "nothing of it runs", func() error {
		if got := c.running(c.Boards()...); len(got) > 0 {
			return fmt.Errorf("these run: %v", got)
		}
		return nil
	})
	c.piccolo(c.Board(1), ok("App shop is running"), "app start shop")
	c.piccolo(c.Board(1), ok("removed"), "app rm shop")
	c.Eventually(ready, "nothing of it is left", func() error {
		for _, b := range c.Boards() {
			if left := b.Exec("podman", "ps", "--all", "--quiet", "--filter", "label="+workload.LabelCluster); left != "" {
				return fmt.Errorf("%s has %s", b.Name, left)
			}
		}
		return nil
	})
	if got := c.Board(2).Exec("podman", "ps", "--filter", "name=mine", "--format", "{{.Names}}"); !strings.Contains(got, "mine") {
		c.t.Errorf("the container that Piccolo does not manage is gone: %q", got)
	}
	c.piccolo(c.Board(1), fails(3, `app "shop" not found`), "app show shop")
}
