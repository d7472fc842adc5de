//go:build lab

package system

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// exposing publishes ports in every way: on all nodes, on its own node, and from a network of that node.
const exposing = `
name: home
services:
  db: {image: "localhost/web:1", ports: ["5432:8080", "5432:8080/udp"]}
  own: {image: "localhost/web:1", ports: [{target: 8080, published: 8001, mode: host}], x-piccolo: {pin: board1}}
  apart: {image: "localhost/web:1", ports: ["8002:8080"], networks: [apart], x-piccolo: {pin: board1}}
  shop: {image: "localhost/web:1", x-piccolo: {host: shop.example.org, port: 8080}}
  nas: {image: "localhost/web:1", x-piccolo: {host: nas.home.arpa, port: 8080}}
networks:
  apart: {ipam: {config: [{subnet: 172.30.0.0/24}]}}
`

// TestPublicAddresses gives the lab's switch addresses that stand for the internet. board2 joins with a public address,
// and board1 gets one after the deploy.
func TestPublicAddresses(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 2, lab.Options{}), 1)
	home, cloud := c.Board(1), c.Board(2)
	goPublic := func(b *lab.Board, n int) {
		b.Exec("sh", "-ec", fmt.Sprintf("ip addr add 203.0.113.%d/24 dev eth0; ip addr add 2001:db8::%[1]d/64 dev eth0 nodad", n))
	}
	goPublic(c.Switch(), 1)
	goPublic(cloud, 12)
	c.join(cloud, "--advertise", "203.0.113.12")
	c.joined(cloud)
	c.says(cloud, 0, "publishes only the ports that you list")
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	deployed := c.deploy(exposing, ok("closed on the public address of board2"))
	c.visits(portOpen, "10.77.0.11:5432", "10.77.0.12:5432", "10.77.0.11:8001", "10.77.0.11:8002",
		"10.77.0.12 -H Host:nas.home.arpa", "10.77.0.11 --interface 203.0.113.1 -H Host:shop.example.org")
	c.visits(portClosed, "203.0.113.12:5432", "[2001:db8::12]:5432", "203.0.113.12", "[2001:db8::12]:443",
		"10.77.0.12:5432 --interface 203.0.113.1")

	goPublic(home, 11)
	c.visits(portClosed, "203.0.113.11:5432", "[2001:db8::11]:5432", "203.0.113.11:8001", "203.0.113.11:8002", "203.0.113.11")
	c.visits(portOpen, "10.77.0.11:5432")
	c.shows(home, "app show home", "piccolo node set board1 --public-ports \\+8001")

	commands := regexp.MustCompile("`piccolo (node set [^`]*)`").FindAllStringSubmatch(deployed.Out, -1)
	for _, command := range commands {
		c.piccolo(home, ok("on its public address 203.0.113.12"), command[1])
	}
	c.visits(portOpen, "203.0.113.12:5432", "[2001:db8::12]:5432", "203.0.113.12 -H Host:shop.example.org")
	c.visits("No app is configured", "203.0.113.12 -H Host:nas.home.arpa", "[2001:db8::12] -H Host:nas.home.arpa")
	c.shows(home, "status", `board2 \(203.0.113.12\): home/db \(port 5432\), shop.example.org\.`)

	c.piccolo(home, ok(), "node set board1 --public-ports 8001-8002")
	c.visits(portOpen, "203.0.113.11:8001", "203.0.113.11:8002")
	c.visits(portClosed, "203.0.113.11:5432")
	c.piccolo(home, ok(), "node set board2 --public-ports none")
	c.visits(portClosed, "203.0.113.12:5432", "[2001:db8::12]:5432")

	c.chapter("another program", (*cluster).keepsItsPort)
}

// What a client of the lab's images gets from an open and from a closed port.
const portOpen, portClosed = "hello from", "curl: (7)"

// visits waits until the switch gets an answer with the text want from each target, which may include flags for curl.
func (c *cluster) visits(want string, targets ...string) {
	c.t.Helper()
	for _, target := range targets {
		c.Eventually(ready, target+" answers "+want, func() error {
			command := append([]string{"curl", "-gsS", "--noproxy", "*", "-m", "5"}, strings.Fields("http://"+target)...)
			if got := c.Switch().Do(command...); !strings.Contains(got.Out+got.Err, want) {
				return fmt.Errorf("got %s%s", got.Out, got.Err)
			}
			return nil
		})
	}
}

// keepsItsPort checks that a deploy warns about a port that another program has, and does not close that port.
func (c *cluster) keepsItsPort() {
	l, err := lab.ListenIn(fmt.Sprintf("/proc/%d/ns/net", c.Board(2).InitPID()), ":9000")
	if err != nil {
		c.t.Fatal(err)
	}
	answer := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "another program") }
	server := &http.Server{Handler: http.HandlerFunc(answer), ReadHeaderTimeout: soon}
	go func() { _ = server.Serve(l) }()
	defer server.Close()

	const file = `{name: late, services: {web: {image: "localhost/web:1", ports: ["9000:8080"]}}}`
	const warning = "another program on board2 uses port 9000/tcp"
	if out := c.deploy(file, ok()); !strings.Contains(out.Err, warning) || strings.Contains(out.Err, "on board1") {
		c.t.Errorf("warnings of the deploy = %q, want only %q", out.Err, warning)
	}
	c.visits("another program", "203.0.113.12:9000", "10.77.0.12:9000")
	c.visits(portOpen, "10.77.0.11:9000")
}
