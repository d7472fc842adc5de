//go:build lab

package system

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// street is an app whose services run apart: a client on board1, and one web on each of the others.
const street = `
name: street
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    x-piccolo: {host: street.example.org, port: 8080}
    deploy: {replicas: 2, placement: {max_replicas_per_node: 1, constraints: [node.hostname!=board1]}}
  client:
    image: localhost/web:1
    command: [ask, -every, 50ms, "http://web.street:8080/"]
    healthcheck: {disable: true}
    deploy: {placement: {constraints: [node.hostname==board1]}}
`

// stranger shares no network with the street.
const stranger = `
name: stranger
services:
  client:
    image: localhost/worker:1
    deploy: {placement: {constraints: [node.hostname==board1]}}
`

// sharedAddress is one of the lab's LAN that no board has.
const sharedAddress = "10.77.0.50"

// Services on different boards find each other by name, and clients reach them through every board, while boards,
// masters and daemons fail and return.
func TestNetworkOfBoards(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.deploy(street, ok("3 of 3 instances are ready", "http://10.77.0.11:8000  web on every node"))
	c.deploy(stranger, ok("1 of 1 instances are ready"))
	c.chapter("names", (*cluster).reachesByName)
	c.chapter("rename", (*cluster).namesFollowRename)
	c.chapter("ports", func(c *cluster) {
		c.reaches(c.Boards(), "http://localhost:8000/", "http://[::1]:8000/", "http://10.77.0.13:8000/")
	})
	c.chapter("host", (*cluster).answersForHost)
	c.chapter("refusals", (*cluster).refusesNetworks)
	c.chapter("address", (*cluster).addressMoves)
	c.chapter("relay", (*cluster).relaysAroundCuts)
	c.chapter("daemons", (*cluster).networkWithoutDaemons)
}

// explainNetwork logs the state of the network if the test has failed.
func (c *cluster) explainNetwork() {
	if !c.t.Failed() {
		return
	}
	c.logConsoles()
	out := c.Board(1).Do("timeout", "20", "sh", "-c", "piccolo node ls; piccolo ps; piccolo network ls --links; piccolo events | tail -30")
	c.t.Log(out.Out, out.Err)
}

// asked waits until the client's last line says this.
func (c *cluster) asked(says string) {
	c.t.Helper()
	c.Eventually(ready, "the client says "+says, func() error {
		// A board that was just started may have no container yet: podman fails then.
		got := c.Board(1).Do("sh", "-c", "podman logs --tail 1 $(podman ps -q --filter label=io.piccolo.app=street) 2>&1")
		if !regexp.MustCompile(says).MatchString(got.Out) {
			return fmt.Errorf("exit code %d: %s", got.Code, got.Out)
		}
		return nil
	})
}

// reaches holds that boards reach a web by these addresses.
func (c *cluster) reaches(boards []*lab.Board, addresses ...string) {
	c.t.Helper()
	for _, b := range boards {
		for _, a := range addresses {
			c.Eventually(ready, b.Name+" reaches "+a, func() error {
				if got := b.Do("curl", "-gsS", "--max-time", "5", a); !strings.Contains(got.Out, "hello from") {
					return fmt.Errorf("exit code %d: %s%s", got.Code, got.Out, got.Err)
				}
				return nil
			})
		}
	}
}

func (c *cluster) reachesByName() {
	c.asked("bad=0 .*by=2")
	c.piccolo(c.Board(1), ok("street/web +10.* +8000/tcp +2/2"), "network ls")
	service := regexp.MustCompile(`street/web +([0-9.]+)`).FindStringSubmatch(c.piccolo(c.Board(1), ok(), "network ls").Out)
	if service == nil {
		c.t.Fatal("the web has no address")
	}
	for _, to := range []string{service[1], "web.street"} {
		got := c.Board(1).Do("sh", "-c", "podman exec $(podman ps -q --filter label=io.piccolo.app=stranger) /app check http://"+to+":8080/healthz")
		if got.Code == 0 {
			c.t.Errorf("an app that shares no network reaches %s", to)
		}
	}
	if got := c.Switch().Do("sh", "-c", "ip route replace "+service[1]+" via 10.77.0.12 && curl -sS --max-time 2 http://"+service[1]+":8080/"); got.Code == 0 {
		c.t.Errorf("a machine of the LAN reaches the cluster's network: %s", got.Out)
	}
}

// A client that keeps running reaches a renamed service by its alias, also after the client has crashed.
func (c *cluster) namesFollowRename() {
	const app = `
name: moving
services:
  client: {image: "localhost/worker:1", deploy: {placement: {constraints: [node.hostname==board1]}}}
  %s
`
	client := func() string {
		return strings.TrimSpace(c.Board(1).Do("podman", "ps", "-q",
			"--filter", "label=io.piccolo.app=moving", "--filter", "label=io.piccolo.service=client").Out)
	}
	c.deploy(fmt.Sprintf(app, `web: {image: "localhost/web:1"}`), ok())
	id := client()
	reachesWeb := func() error {
		got := c.Board(1).Do("podman", "exec", id, "/app", "check", "http://web:8080/healthz")
		if got.Code != 0 {
			return fmt.Errorf("exit code %d: %s%s", got.Code, got.Out, got.Err)
		}
		return nil
	}
	c.Eventually(ready, "the client reaches web", reachesWeb)
	c.deploy(fmt.Sprintf(app, `site: {image: "localhost/web:1", networks: {default: {aliases: [web]}}}`), ok())
	c.Eventually(ready, "the former service is gone", func() error {
		if out := c.piccolo(c.Board(1), ok(), "network ls").Out; strings.Contains(out, "moving/web") {
			return errors.New(out)
		}
		return nil
	})
	c.Eventually(ready, "the client reaches the alias", reachesWeb)
	c.expect(c.Board(1), ok(), "podman", "kill", id)
	c.Eventually(ready, "the client reaches the alias after its restart", reachesWeb)
	c.expect(c.Board(1), ok(), "piccolo", "app", "rm", "moving", "--yes")
}

func (c *cluster) answersForHost() {
	for _, b := range c.Boards() {
		got := b.Do("curl", "-sS", "--max-time", "10", "--cacert", dataDir+"/ca.crt", "--resolve", "street.example.org:443:10.77.0.12", "https://street.example.org/")
		if !strings.Contains(got.Out, "hello from") {
			c.t.Errorf("%s: by the host's name: %s%s", b.Name, got.Out, got.Err)
		}
	}
}

// relaysAroundCuts checks that two boards without a direct link communicate through the third.
func (c *cluster) relaysAroundCuts() {
	shown := c.piccolo(c.Board(1), ok(), "network show street/web").Out
	at := regexp.MustCompile(`board3 +(10\.[0-9.]+)`).FindStringSubmatch(shown)
	if at == nil {
		c.t.Fatalf("board3 has no web: %s", shown)
	}
	c.Cut(c.Board(2), c.Board(3))
	c.Eventually(ready, "the web of board2 reaches that of board3", func() error {
		got := c.Board(2).Do("sh", "-c", "podman exec $(podman ps -q --filter label=io.piccolo.service=web) /app check http://"+at[1]+":8080/healthz")
		if got.Code != 0 {
			return fmt.Errorf("exit code %d: %s%s", got.Code, got.Out, got.Err)
		}
		return nil
	})
	c.shows(c.Board(2), "network ls --links", "board3 +relay .* relayed through board1")
	c.Heal()
	c.asked("bad=0 .*by=2")
}

// refusesNetworks checks that invalid requests are rejected before anything changes.
func (c *cluster) refusesNetworks() {
	before := c.running(c.Boards()...)
	second := strings.NewReplacer("name: street", "name: second", "street.example", "second.example").Replace(street)
	c.deploy(second, fails(4, "8000/tcp is used by service web of app street"))
	c.deploy(strings.Replace(second, "8000:8080", "8001:8080", 1)+"    networks: [nowhere]\n", fails(2, "nowhere"))
	c.deploy(strings.NewReplacer("8000:8080", "8001:8080", "second.example", "street.example").Replace(second), fails(4, "street.example.org belongs to app street"))
	c.piccolo(c.Board(1), fails(2, "is the address of node board2"), "address add 10.77.0.12")
	c.piccolo(c.Board(1), fails(2, "outside every node's LAN"), "address add 10.78.0.12")
	c.piccolo(c.Board(1), fails(4, "in use by the machine with MAC address"), "address add 10.77.0.1")
	c.same(before, c.running(c.Boards()...))
}

// addressMoves: the cluster's address outlives the board that has it, and so do the client's requests.
func (c *cluster) addressMoves() {
	c.piccolo(c.Board(1), ok(sharedAddress), "address add "+sharedAddress)
	people := []*lab.Board{c.Switch()}
	c.reaches(people, "http://"+sharedAddress+":8000/")
	first := c.holder()
	first.Unplug()
	c.reaches(people, "http://"+sharedAddress+":8000/")
	first.Plug()
	c.states(ready, isReady, c.Boards()...)
	c.Board(2).PowerCut()
	c.asked("bad=0 .*by=1")
	c.reaches(people, "http://"+sharedAddress+":8000/")
	c.Board(2).Start()
	run(c.Board(2))
	c.states(ready, isReady, c.Boards()...)
	c.asked("bad=0 .*by=2")
	c.piccolo(c.Board(1), ok(), "address rm "+sharedAddress)
	c.Eventually(ready, "no board has the address", func() error {
		if got := c.Switch().Do("curl", "-sS", "--max-time", "1", "http://"+sharedAddress+":8000/"); got.Code == 0 {
			return fmt.Errorf("it answers: %s", got.Out)
		}
		return nil
	})
}

// holder is the board that has the cluster's address.
func (c *cluster) holder() *lab.Board {
	c.t.Helper()
	for _, b := range c.Boards() {
		if strings.Contains(b.Exec("ip", "-4", "addr", "show", "dev", "lo"), sharedAddress) {
			return b
		}
	}
	c.t.Fatal("no board has the address")
	return nil
}

// networkWithoutDaemons: names and ports go on while piccolo runs nowhere, and after a power cut without a master.
func (c *cluster) networkWithoutDaemons() {
	for _, b := range c.Boards() {
		b.Kill("piccolo")
	}
	c.asked("bad=0 .*by=2")
	c.reaches(c.Boards(), "http://10.77.0.11:8000/", "http://10.77.0.12:8000/", "http://10.77.0.13:8000/")
	for _, b := range c.Boards()[1:] {
		b.PowerCut()
		b.Start()
		run(b)
	}
	c.reaches(c.Boards()[1:], "http://10.77.0.12:8000/", "http://10.77.0.13:8000/")
	c.asked("bad=0 .*by=2")
}

// Boards at two sites that accept no incoming connections are ordinary members, and reach each other directly.
func TestNodesConnectBehindNAT(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 1)
	defer c.explainNetwork()
	master, home, farm := c.Board(1), c.Board(2), c.Board(3)
	c.Behind(home)
	c.Behind(farm)
	for _, b := range []*lab.Board{home, farm} {
		c.join(b)
		c.joined(b)
		b.Containers(0)
	}
	master.Containers(0)
	for _, b := range []*lab.Board{home, farm} {
		c.shows(master, "node show "+b.Name, "reach it through its tunnel at 10")
	}
	c.deploy(street, ok("3 of 3 instances are ready"))
	c.asked("bad=0 .*by=2")
	c.reaches([]*lab.Board{home, farm}, "http://localhost:8000/")
	c.shows(home, "network ls --links", "board3 +process +10.77.0.3:7947 .* 0 %")
	if out := master.Exec("piccolo", "status", "-o", "wide"); regexp.MustCompile("reach|gets no response").MatchString(out) {
		t.Errorf("an alert of links: %s", out)
	}

	// The master cannot know that home reaches farm, so farm must not keep using home as a relay to it.
	master.Exec("nft", "add table ip cut; add chain ip cut out { type filter hook output priority 0; }; add rule ip cut out ip daddr 10.77.0.3 udp dport 7947 drop")
	c.shows(master, "network ls --links", "board3 .* cannot reach each other")
	master.Exec("nft", "delete table ip cut")
	c.shows(master, "network ls --links", "board3 +process .* 0 %")

	master.PowerCut() // it has forgotten their tunnels
	master.Start()
	run(master)
	c.states(ready, isReady, c.Boards()...)
	c.asked("bad=0 .*by=2")
	farm.PowerCut()
	c.states(ready, isUnreachable, farm)
	c.asked("bad=0 .*by=1")
}
