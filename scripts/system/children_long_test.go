//go:build lab && long

package system

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/alerting/channel/channeltest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

const (
	fleetShop = `
name: shop
services:
  web:
    image: shop:2
    command: [nginx, -c, /nginx.conf, -g, "daemon off;"]
    configs: [{source: nginx, target: /nginx.conf}]
    ports: ["8000:80"]
    deploy: {update_config: {monitor: 3s}}
configs:
  nginx: {content: 'events {} http { server { listen 80; ANSWER; } }'}
`
	fleetPolicy = `
rules:
  - {name: third, when: 'any(nodes, .name == "board3")', for: 0s, message: is the third board}
config:
  reboot: {at: "0 4 * * sun", timezone: Europe/Berlin}
`
	fleetChannels = `
channels: [{name: hook, type: webhook, url: "http://10.77.0.11/alerts"}]
gather: 1s
`
)

// children is a parent with children that have no registry.
type children struct {
	*cluster
	hq, barn, farm *lab.Board
	hook           *channeltest.Inbox
}

// TestChildClusters checks that a parent's image, policy and updates reach its children, and their alerts its channel.
func TestChildClusters(t *testing.T) {
	archive := onHost(t, "../lab/images", "real")
	c := &children{cluster: start(t, lab.Up(t, 3, lab.Options{}), 1)}
	c.hq, c.barn, c.farm = c.Board(1), c.Board(2), c.Board(3)
	c.hook = c.outside(c.hq).hook
	c.expectWith(c.hq, fleetChannels, ok(), "piccolo", "alert", "apply", "-")
	c.adopt(c.barn, "barn", "piccolo")
	c.adopt(c.farm, "farm", "piccolo")
	c.piccolo(c.hq, ok(), "image push "+archive+" --name shop:2")
	for _, step := range []func(){c.reconnect, c.update, c.cutPower} {
		if step(); t.Failed() {
			t.FailNow()
		}
	}
}

// TestOlderChild checks that a child of the last release receives images and a policy.
func TestOlderChild(t *testing.T) {
	archive, released := onHost(t, "../lab/images", "real"), onHost(t, "../lab/build", "piccolo", string(format5))
	c := &children{cluster: start(t, lab.Up(t, 2, lab.Options{}), 1)}
	c.hq, c.farm = c.Board(1), c.Board(2)
	c.adopt(c.farm, "farm", released)
	c.piccolo(c.hq, ok(), "image push "+archive+" --name shop:2")
	c.expectWith(c.hq, fleetPolicy, ok(), "piccolo", "cluster", "policy", "apply", "-", "--clusters", "all")
	for _, text := range []string{"one", "two"} {
		c.deployShop("return 200 " + text)
		c.prints("cluster app ls", "farm +newest +Running")
		c.serves(text, c.farm)
	}
	c.shows(c.hq, "cluster policy show", "farm +all +applied")
}

// TestChildOfRekeyedParent checks that a child keeps its name when it joins again after the parent's keys were replaced.
func TestChildOfRekeyedParent(t *testing.T) {
	m := startWithSystemd(t, lab.Up(t, 1, lab.Options{Base: "trixie"}))
	child := m.Add(lab.Options{Base: "host"})
	child.Spawn("piccolo", "init", "--foreground")
	m.shows(child, "node ls", "master +Ready")
	join := func(flags string) {
		m.expect(child, ok("as farm"), strings.Fields(m.piccolo(m.master, ok(), "cluster token").Out+flags)...)
		m.shows(m.master, "cluster ls", "farm +connected")
	}
	join(" --name farm")
	m.piccolo(m.master, ok(), "recover --new-keys --yes")
	m.piccolo(child, ok(), "cluster detach")
	join("")
}

func (c *children) adopt(b *lab.Board, name, program string) {
	b.Spawn(program, "init", "--name", b.Name, "--cluster", name, "--advertise", b.Address(), "--foreground")
	c.shows(b, "node ls", "master +Ready")
	c.expect(b, ok(), strings.Fields(c.piccolo(c.hq, ok(), "cluster token").Out)...)
	c.shows(c.hq, "cluster ls", name+" +connected +1 of 1 ready")
}

func (c *children) deployShop(answer string) {
	c.t.Helper()
	c.expectWith(c.hq, strings.Replace(fleetShop, "ANSWER", answer, 1), ok(), "piccolo", "deploy", "--clusters", "all", "-f", "-")
}

// prints is like shows, but allows for the transfer of an image.
func (c *children) prints(words, pattern string) {
	c.t.Helper()
	c.Eventually(3*time.Minute, words+" prints "+pattern, func() error {
		out := c.hq.Do("sh", "-c", `piccolo `+words+` | tee /dev/stderr | grep -qE "$0"`, pattern)
		if out.Code != 0 {
			return fmt.Errorf("it prints:\n%s", out.Err)
		}
		c.t.Logf("piccolo %s\n%s", words, out.Err)
		return nil
	})
}

func (c *children) serves(text string, boards ...*lab.Board) {
	c.t.Helper()
	for _, b := range boards {
		c.expect(b, ok("^"+text+"$"), "curl", "-sS", "--retry", "5", "--retry-all-errors", "http://localhost:8000/")
	}
}

// reconnect deploys while farm is unplugged, and then interrupts the transfer of the image.
func (c *children) reconnect() {
	const own = "name: own\nservices: {worker: {image: 'shop:2', deploy: {update_config: {monitor: 500ms}}}}"
	c.farm.Load()
	c.farm.Exec("podman", "tag", "localhost/worker:1", "shop:2")
	c.piccolo(c.farm, ok(), "image push shop:2")
	c.deployOn(c.farm, own, ok())

	c.farm.Unplug()
	c.deployShop("return 200 one")
	c.expectWith(c.hq, "config: {approval: manual}", fails(2, `line 1: unknown key "approval"`), "piccolo", "cluster", "policy", "apply", "-", "--clusters", "all")
	c.expectWith(c.hq, "rules:\n- {name: x, when: 'any('}", fails(2, `line 2: rules\[0\].when`), "piccolo", "cluster", "policy", "apply", "-", "--clusters", "all")
	c.expectWith(c.hq, fleetPolicy, ok(), "piccolo", "cluster", "policy", "apply", "-", "--clusters", "all")
	c.piccolo(c.hq, fails(4, "in use .* shop"), "image rm shop:2")
	c.prints("cluster app ls", "barn +newest +Running")
	c.prints("cluster policy show", "farm +all +pending +the cluster is not connected")
	c.shows(c.hq, "cluster policy show", "barn +all +applied")

	c.hq.Exec("tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", "24mbit", "burst", "256k", "latency", "100ms")
	c.farm.Plug()
	c.prints("cluster app ls", "farm .*receiving image shop:2: [3-8][0-9]%")
	c.farm.Unplug()
	c.prints("cluster ls", "farm +disconnected")
	c.hq.Exec("tc", "qdisc", "del", "dev", "eth0", "root")
	before := c.sent(c.hq)
	c.farm.Plug()
	c.prints("cluster app ls", "farm +newest +Running")
	var images []workload.Image
	if err := json.Unmarshal([]byte(c.hq.Exec("piccolo", "image", "ls", "-o", "json")), &images); err != nil {
		c.t.Fatal(err)
	}
	if sent := c.sent(c.hq) - before; sent > images[0].Size*85/100 {
		c.t.Errorf("the transfer did not resume: %d bytes were sent for an image of %d", sent, images[0].Size)
	}
	c.serves("one", c.barn, c.farm)
	c.deployOn(c.farm, own, ok("is up to date"))
	c.piccolo(c.farm, ok(`Reboot +at 0 4 \* \* sun \(Europe/Berlin\)`), "topology show")
	c.awaitMessage(c.hook, ready, "cluster farm: board3: is the third board")
	c.piccolo(c.farm, ok("Rule/parent/third"), "alert ls -o json")
}

// update deploys a configuration that nginx rejects, and then a valid one.
func (c *children) update() {
	before := c.running(c.farm)
	c.deployShop("retrun 200 two")
	c.prints("cluster app ls", "barn +newest +RolledBack")
	c.shows(c.hq, "cluster app ls", "farm +older +Running +the update stopped because it failed on barn")
	c.awaitMessage(c.hook, ready, "app shop: the update stopped because it failed on barn")
	c.same(before, c.running(c.farm))
	c.serves("one", c.barn, c.farm)

	c.deployShop("return 200 three")
	for _, name := range []string{"barn", "farm"} {
		c.prints("cluster app ls", name+" +newest +Running")
	}
	c.serves("three", c.barn, c.farm)
}

func (c *children) cutPower() {
	const lost = `"message":"child cluster farm is not connected"`
	c.farm.PowerCut()
	c.awaitMessage(c.hook, 7*time.Minute, lost)
	if n := count(c.hook, lost); n != 1 {
		c.t.Errorf("%d notifications", n)
	}
	c.piccolo(c.hq, ok("is the third board"), "alert ls") // unknown, and so not resolved
}
