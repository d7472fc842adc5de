//go:build lab && long

package system

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// TestImages pushes an image that only one board has, and runs it on all boards.
func TestImages(t *testing.T) { testImages(t, "host") }

func testImages(t *testing.T, base string) {
	t.Parallel()
	c := start(t, lab.Up(t, 4, lab.Options{Base: base}), 3)
	c.Board(1).Containers(0)
	c.chapter("push", (*cluster).imagePush)
	c.chapter("run", (*cluster).imageRuns)
	c.chapter("again", (*cluster).imageChanges)
	c.chapter("damage", (*cluster).imageIsRepaired)
	c.chapter("masters", (*cluster).imageSurvivesMaster)
	c.chapter("end", (*cluster).imageIsPruned)
}

const imageApp = `
name: shop
services:
  web:
    image: app:1
    deploy: {mode: global, update_config: {monitor: 500ms}}
`

func (c *cluster) imagePush() {
	b := c.Board(1)
	c.piccolo(b, fails(3, `image ".*app:1" not found`), "image rm app:1")
	b.Exec("podman", "tag", "localhost/sensor:1", "app:1")
	c.piccolo(b, ok(`^app:1 is in the cluster: [0-9a-f]{12}, .* for linux/amd64, on board1\.`), "image push app:1")
	c.piccolo(b, ok("app:1 is already in the cluster"), "image push app:1")
	// Podman speaks Docker's API, too.
	c.expect(b, ok("sensor:1 is in the cluster: "), "env", "DOCKER_HOST=unix:///run/podman/podman.sock", "piccolo", "image", "push", "--from", "docker", "localhost/sensor:1")
	c.piccolo(b, ok("app:1 +[0-9a-f]{12} +linux/amd64"), "image ls")
	// From a file, and from the standard input.
	b.Exec("sh", "-c", "podman save --format oci-archive localhost/web:1 > /root/web.tar; podman save localhost/worker:1 | piccolo image push -")
	c.piccolo(b, ok("web:2 is in the cluster"), "image push /root/web.tar --name web:2")
	c.piccolo(b, ok("worker:1 ", "web:2 "), "image ls")
}

func (c *cluster) imageRuns() {
	before := c.sent(c.Board(1))
	c.deploy(imageApp, ok("3 of 3 instances are ready"))
	// Two boards of one network fetch it, and its one layer leaves the master once.
	layer, err := strconv.ParseInt(strings.TrimSpace(c.Board(1).Exec("sh", "-c", "stat -c %s /var/lib/piccolo/images/blobs/* | sort -n | tail -1")), 10, 64)
	if sent := c.sent(c.Board(1)) - before; err != nil || sent < layer*9/10 || sent > layer*3/2 {
		c.t.Errorf("%d bytes left the master for two boards; the layer has %d (%v)", sent, layer, err)
	}
	for _, b := range c.Boards()[1:3] {
		if out := b.Exec("podman", "images", "--format", "{{.Repository}}:{{.Tag}}"); strings.TrimSpace(out) == "" || strings.Contains(out, "127.0.0.1") || strings.Contains(out, "lent") {
			c.t.Errorf("%s has the images %s", b.Name, out)
		}
	}
	if where := c.where("shop", "web"); len(where) != 3 {
		c.t.Errorf("it is on %v", where)
	}
	c.piccolo(c.Board(1), ok("app:1 .* shop"), "image ls")
	c.piccolo(c.Board(1), fails(4, "in use by revisions of these apps: shop"), "image rm app:1")
}

// sent is how many bytes a board has sent since it booted.
func (c *cluster) sent(b *lab.Board) int64 {
	c.t.Helper()
	n, err := strconv.ParseInt(strings.TrimSpace(b.Exec("cat", "/sys/class/net/eth0/statistics/tx_bytes")), 10, 64)
	if err != nil {
		c.t.Fatal(err)
	}
	return n
}

// imageChanges: the same name with another content is an update, and a rollback
// brings the old content back.
func (c *cluster) imageChanges() {
	b := c.Board(1)
	before, first := c.running(c.Boards()[:3]...), c.instances("shop")[0].Image
	c.deploy(imageApp, ok("is up to date"))
	c.same(before, c.running(c.Boards()[:3]...))
	b.Exec("podman", "tag", "localhost/worker:1", "app:1")
	c.piccolo(b, ok("app:1 is in the cluster: "), "image push app:1")
	c.same(before, c.running(c.Boards()[:3]...))
	c.deploy(imageApp, ok("revision 2, 3 of 3 instances are ready"))
	c.allRun("the new content", func(image string) bool { return image != first })
	c.piccolo(b, ok(`app:1 \(older\)`), "image ls")
	c.piccolo(b, ok(), "app rollback shop 1")
	c.allRun("the first content", func(image string) bool { return image == first })
}

func (c *cluster) allRun(what string, want func(image string) bool) {
	c.t.Helper()
	c.Eventually(ready, what+" runs", func() error {
		list := c.instances("shop")
		for _, i := range list {
			if !want(i.Image) || i.State != workload.StateRunning {
				return fmt.Errorf("%s is %s with %s", i.ID, i.State, i.Image)
			}
		}
		if len(list) != 3 {
			return fmt.Errorf("there are %d", len(list))
		}
		return nil
	})
}

// imageIsRepaired checks that an image damaged by a power cut is fetched again, even if it shares its layer with another.
func (c *cluster) imageIsRepaired() {
	b := c.Board(2)
	b.Exec("sh", "-c", `dir=$(podman image inspect $(podman images -q | head -1) --format '{{index .GraphDriver.Data "UpperDir"}}') && podman rm -f $(podman ps -q) && rm -rf "${dir%/diff}"`)
	c.Eventually(ready, "board2 runs the app again", func() error {
		out, err := b.TryExec(c.t.Context(), "podman", "ps", "--format", "{{.Names}}")
		if err == nil && !strings.Contains(out, "shop-web") {
			err = fmt.Errorf("it runs %q: %s", out, c.piccolo(c.Board(1), ok(), "app show shop").Out)
		}
		return err
	})
}

// imageSurvivesMaster checks that every master has the image, so that a new board gets it after the loss of the master that
// received it.
func (c *cluster) imageSurvivesMaster() {
	all := c.Boards()
	c.promoted(all[:3]...)
	c.Eventually(ready, "the masters have the image", func() error {
		out, err := all[0].TryExec(c.t.Context(), "piccolo", "image", "push", "localhost/web:1", "--name", "web:2")
		if err == nil && !strings.Contains(out, "on board1, board2, board3") {
			err = fmt.Errorf("%s", out)
		}
		return err
	})
	line, err := c.joinLine()
	if err != nil {
		c.t.Fatal(err)
	}
	all[0].PowerCut()
	line[2] = all[1].Address() + ":7443"
	all[3].Spawn(append(line, "--name", all[3].Name, "--foreground")...)
	c.Eventually(ready, "board4 runs the app", func() error {
		out, err := all[3].TryExec(c.t.Context(), "podman", "ps", "--format", "{{.Names}}")
		if err == nil && !strings.Contains(out, "shop-web") {
			err = fmt.Errorf("it runs %q", out)
		}
		return err
	})
	all[0].Start()
	run(all[0])
	c.states(ready, isReady, all...)
}

// imageIsPruned checks that unused images are removed.
func (c *cluster) imageIsPruned() {
	c.piccolo(c.Board(1), ok(), "app rm shop")
	c.Eventually(soon, "its containers are gone", func() error {
		if got := c.running(c.Boards()...); len(got) > 0 {
			return fmt.Errorf("%v", got)
		}
		return nil
	})
	c.piccolo(c.Board(1), ok(`app:1 \(`, `worker:1 \(`), "image prune")
	c.piccolo(c.Board(1), ok(), "image ls")
}
