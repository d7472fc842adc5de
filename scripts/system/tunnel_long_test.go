//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// pair runs on board2, and so makes the cluster create its network.
const pair = `
name: pair
services:
  web:
    image: localhost/web:1
    ports: ["8000:8080"]
    x-piccolo: {pin: board2}
`

// startPair returns a master and a sub with a working tunnel between them.
func startPair(t *testing.T) (c *cluster, master, sub *lab.Board) {
	c = start(t, lab.Up(t, 2, lab.Options{}), 2)
	t.Cleanup(c.explainNetwork)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.deploy(pair, ok("1 of 1 instances are ready"))
	c.reaches(c.Boards(), "http://localhost:8000/")
	return c, c.Board(1), c.Board(2)
}

// A node that searches for a master tries the addresses that have called its gossip port. If it connected through the
// tunnel, it would take its tunnel address for its own, and the other nodes would send the tunnel's packets into the
// tunnel.
func TestMasterIsNotSoughtThroughTheTunnel(t *testing.T) {
	t.Parallel()
	c, master, sub := startPair(t)
	const otherAddress = "10.77.0.61"
	master.Exec("ip", "addr", "add", otherAddress+"/24", "dev", "eth0")
	subInTunnel := regexp.MustCompile(`inet ([0-9.]+)`).FindStringSubmatch(sub.Exec("ip", "-4", "addr", "show", "piccolo0"))[1]
	mark := len(sub.Console())

	master.Exec("nft", "add table ip cut; add chain ip cut in { type filter hook input priority 0; }; "+
		"add rule ip cut in ip daddr "+master.Address()+" ip saddr "+sub.Address()+" tcp dport 7443 reject with tcp reset")
	c.Eventually(3*ready, "the sub finds the master's other address", func() error {
		// The tunnel calls first, so a search that has the other address has both. Neither call gets a reply.
		master.Do("curl", "--noproxy", "*", "-m", "1", subInTunnel+":7946")
		master.Do("curl", "--noproxy", "*", "-m", "1", "--interface", otherAddress, sub.Address()+":7946")
		if !strings.Contains(sub.Console()[mark:], "address="+otherAddress) {
			return errors.New("it has not logged the address")
		}
		return nil
	})
	c.online(sub)

	if found := regexp.MustCompile(`.*found a master.*address=10\.210\..*`).FindString(sub.Console()); found != "" {
		t.Errorf("the sub found the master through the tunnel: %s", found)
	}
	if got := c.node(sub).IP; got != sub.Address() {
		t.Errorf("the sub's address is %s, want %s", got, sub.Address())
	}
	c.reaches(c.Boards(), "http://localhost:8000/")
}

// WireGuard sends to the address from which it last heard a peer. If both ends have learned an address that is gone,
// no packet arrives that could correct it.
func TestTunnelReturnsToTheNodesAddresses(t *testing.T) {
	t.Parallel()
	c, master, sub := startPair(t)
	temporary := map[*lab.Board]string{master: "10.77.0.61", sub: "10.77.0.62"}
	for b, address := range temporary {
		b.Exec("ip", "addr", "add", address+"/24", "dev", "eth0")
		b.Exec("nft", "add table ip roam; add chain ip roam out { type filter hook output priority -400; }; "+
			"add rule ip roam out udp sport 7947 ip saddr set "+address)
	}
	c.shows(master, "network ls --links", temporary[sub]+":7947 .* 0 %")
	c.shows(sub, "network ls --links", temporary[master]+":7947 .* 0 %")

	for b, address := range temporary {
		b.Exec("ip", "addr", "del", address+"/24", "dev", "eth0")
	}
	for b := range temporary {
		b.Exec("nft", "delete table ip roam")
	}
	// The nodes check their tunnels every 30 seconds.
	c.Eventually(2*time.Minute, "the master reaches the service on the sub", func() error {
		if got := master.Do("curl", "-sS", "--max-time", "3", "http://localhost:8000/"); got.Code != 0 {
			return fmt.Errorf("exit code %d: %s", got.Code, got.Err)
		}
		return nil
	})
	c.shows(master, "network ls --links", sub.Address()+":7947 .* 0 %")
}
