//go:build lab && long

package system

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// crowdedCar takes a board's number of processors. Each of brakes and films needs a whole sub.
const crowdedCar = `
name: car
services:
  brakes:
    image: localhost/web:1
    ports: ["8001:8080"]
    x-piccolo: {priority: high}
    oom_score_adj: 1 # a negative value needs CAP_SYS_RESOURCE, which the lab may lack
    deploy: &whole
      resources: {reservations: {cpus: "%d"}}
      placement: {constraints: [node.hostname!=board1]}
  films:
    image: localhost/web:1
    volumes: [films:/data]
    x-piccolo: {priority: low}
    deploy: *whole
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    deploy: {replicas: 3}
volumes: {films: {}}
`

// asks probes a port of board1 from the LAN.
func (c *cluster) asks(port string) *probe {
	client, url := c.Web(soon), "http://"+c.Board(1).Address()+":"+port+"/"
	return c.probe(url, 100*time.Millisecond, func(context.Context, int) error {
		response, err := client.Get(url)
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
}

// runsOn waits until a service of the app car runs on exactly these boards.
func (c *cluster) runsOn(service string, boards ...string) {
	c.t.Helper()
	c.Eventually(emulated, fmt.Sprint(service, " runs on ", boards), func() error {
		if !slices.Equal(c.where("car", service), boards) {
			return fmt.Errorf("%s", c.Board(1).Do("sh", "-c", "piccolo app show car; piccolo rule ls").Out)
		}
		return nil
	})
}

// TestPrioritiesAndRebalancing unplugs the board of a service with high priority, and brings it back empty.
func TestPrioritiesAndRebalancing(t *testing.T) {
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	master, lost, other := c.Board(1), c.Board(2), c.Board(3)
	c.deploy(fmt.Sprintf(crowdedCar, c.node(lost).Resources.CPU), ok("5 of 5 instances are ready"))
	if !slices.Contains(c.where("car", "brakes"), lost.Name) {
		lost, other = other, lost
	}
	c.expect(other, ok(`^500\s*$`), "sh", "-c", "cat /proc/$(podman inspect -f '{{.State.Pid}}' $(podman ps -qf name=films))/oom_score_adj")
	brakes, began := c.asks("8001"), time.Now()
	c.Eventually(ready, "brakes answers", func() error { return brakes.steady(began) })

	lost.Sync()
	began = time.Now()
	lost.Unplug()
	c.runsOn("brakes", other.Name)
	c.Eventually(ready, "brakes answers again", func() error { return brakes.steady(began) })
	t.Logf("the service with high priority was silent for %s", brakes.longestGap(began))
	t.Log(c.piccolo(master, ok(), "events").Out)
	c.shows(master, "app show car", "films.*Stopped.*to make room for a service with a higher priority")
	t.Log(c.piccolo(master, ok(), "app show car").Out)

	lost.PowerCut()
	lost.Start()
	lost.Plug()
	run(lost)
	c.states(ready, isReady, lost)
	c.Eventually(emulated, "the returned board is empty", func() error {
		if running := c.running(lost); len(running) > 0 || len(c.instances("car")) != 5 {
			return fmt.Errorf("it runs %v", running)
		}
		return nil
	})

	web, began := c.asks("8000"), time.Now()
	c.piccolo(master, ok("restarting car/brakes"), "rule run rebalance")
	c.runsOn("films", other.Name)
	c.runsOn("web", "board1", "board2", "board3")
	c.shows(master, "app ls", "car.*Running")
	for _, p := range []*probe{web, brakes} {
		all, failed := p.since(began)
		if t.Logf("%s: %d requests", p.name, len(all)); len(failed) > 0 {
			t.Errorf("%d failed, the first with: %v", len(failed), failed[0].err)
		}
	}
	t.Log(c.piccolo(master, ok(), "rule show rebalance").Out)
}

// fenced has services with egress rules on every board. leak tries a denied port from its first millisecond.
const fenced = `
name: fenced
services:
  plc:
    image: localhost/web:1
    ports: ["8000:8080"]
    deploy: {mode: global}
    x-piccolo: {egress: ["10.77.0.1:502", "internet:503"]}
  leak:
    image: localhost/web:1
    command: [ask, -every, 10ms, "http://10.77.0.1:503/"]
    healthcheck: {disable: true}
    deploy: {mode: global}
    x-piccolo: {egress: []}
  free:
    image: localhost/web:1
    deploy: {mode: global}
`

// farAddress stands for the internet. The test gives it to the lab's switch.
const farAddress = "203.0.113.7"

// TestEgressAndCDI runs on Podman 4.3 and 5.4, under systemd.
func TestEgressAndCDI(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: "bookworm"}), t: t}}
	f.Add(lab.Options{Base: "trixie"})
	f.enrol(1)
	f.chapter("egress", (*cluster).restrictsEgress)
	f.chapter("CDI", (*cluster).placesByCDI)
}

// inService returns a script that runs a command in the board's container of a service of the app fenced.
func inService(service, command string) string {
	return "podman exec $(podman ps -qf name=fenced-" + service + ") " + command
}

func (c *cluster) restrictsEgress() {
	for _, port := range []string{":502", ":503"} {
		l, err := lab.ListenIn(c.SwitchNamespace(), port)
		if err != nil {
			c.t.Fatal(err)
		}
		server := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), ReadHeaderTimeout: soon}
		go func() { _ = server.Serve(l) }()
		defer server.Close()
	}
	c.Switch().Exec("ip", "address", "add", farAddress+"/32", "dev", "lo")
	c.Switch().Exec("nft", "table ip count { chain input { type filter hook input priority 0; ip daddr 10.77.0.1 tcp dport 503 counter; }; }")
	c.deploy(strings.Replace(fenced, `"internet:503"`, "example.org", 1), fails(2, "host names are not supported"))
	c.deploy(fenced+"networks: {default: {ipam: {config: [{subnet: 172.31.9.0/24}]}}}", fails(2, "must be part of the cluster network"))
	c.deploy(fenced, ok("6 of 6 instances are ready"))

	check := func(b *lab.Board, service, address string, want expectation) {
		c.t.Helper()
		c.expect(b, want, "sh", "-c", inService(service, "/app check http://"+address+"/healthz"))
	}
	denied := fails(1, "connection refused")
	for _, b := range c.Boards() {
		b.Exec("ip", "route", "add", farAddress, "via", "10.77.0.1")
		for _, address := range []string{"10.77.0.1:502", farAddress + ":503", "free:8080", "free.fenced:8080", "localhost:8080"} {
			check(b, "plc", address, ok())
		}
		c.expect(b, ok(), "sh", "-c", inService("plc", "/app resolve -times 1 free"))
		c.expect(c.Switch(), ok("hello"), "curl", "-sm", "10", "http://"+b.Address()+":8000/")
		// The board's API speaks TLS, so a request that arrives is answered with 400.
		own := strings.Fields(b.Exec("sh", "-c", `ip -4 -o address | awk '$2 != "lo" { sub("/.*", ":7443", $4); print $4 }'`))
		for _, address := range own {
			check(b, "free", address, fails(1, "400|EOF|reset"))
		}
		for _, address := range append(own, "10.77.0.1:503", farAddress+":502") {
			check(b, "plc", address, denied)
		}
	}

	for _, b := range c.Boards() {
		b.Exec("nft", "flush", "ruleset")
		check(b, "plc", "10.77.0.1:503", denied)
		for range 3 {
			b.Exec("sh", "-c", "podman kill $(podman ps -qf name=fenced-leak)")
			c.prints(b, "connection refused", "podman logs --since 1s $(podman ps -qf name=fenced-leak)")
		}
		b.Reboot()
		c.prints(b, "connection refused", "podman logs --since 1s $(podman ps -qf name=fenced-leak)")
		c.prints(b, "", inService("plc", "/app check http://10.77.0.1:502/"))
	}

	b := c.Board(2) // without nft, the containers stay down
	b.Exec("sh", "-ec", `printf '#!/bin/sh\ncase "$1" in *egress*) exit 1;; esac\nexec /usr/sbin/nft "$@"\n' >/usr/local/sbin/nft
		chmod +x /usr/local/sbin/nft; podman kill $(podman ps -qf name=fenced-leak)`)
	c.prints(c.Board(1), "cannot load its egress rules", "piccolo app show fenced")
	c.expect(b, ok(`^\s*$`), "podman", "ps", "-qf", "name=fenced-leak")
	b.Exec("rm", "/usr/local/sbin/nft")

	c.expect(c.Switch(), ok("packets 0 "), "nft", "list table ip count")
	c.prints(b, "", inService("free", "/app check http://10.77.0.1:503/"))
	c.expect(c.Switch(), ok("packets [1-9]"), "nft", "list table ip count")
	c.piccolo(c.Board(1), ok(), "app rm fenced --yes")
}

func (c *cluster) placesByCDI() {
	const spec = `{"cdiVersion": "0.5.0", "kind": "example.org/null", "devices": [{"name": "%s",
	"containerEdits": {"deviceNodes": [{"path": "/dev/accelerator", "hostPath": "/dev/null"}]}}]}`
	for n, dir := range []string{"/etc/cdi", "/run/cdi"} {
		b := c.Board(n + 1)
		c.deploy(fmt.Sprintf("{name: %s, services: {ai: {image: localhost/web:1, devices: [example.org/null=%[1]s]}}}", b.Name), ok(), "--detach")
		c.shows(c.Board(1), "app show "+b.Name, "no CDI device example.org/null="+b.Name)
		b.Exec("mkdir", "-p", dir)
		b.WriteFile(dir+"/null.json", fmt.Sprintf(spec, b.Name))
		c.prints(b, "1:3", "stat -c %t:%T /proc/$(podman inspect -f '{{.State.Pid}}' $(podman ps -qf name="+b.Name+"-ai))/root/dev/accelerator")
	}
}
