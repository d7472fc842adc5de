//go:build lab

package system

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// startAnywhere is start for a cluster whose boards have the addresses that
// their network gives them, and find their master by themselves.
func startAnywhere(t testing.TB, l *lab.Lab) *cluster {
	t.Helper()
	c := &cluster{Lab: l, t: t}
	c.Board(1).Spawn("piccolo", "init", "--name", c.Board(1).Name, "--foreground")
	c.Eventually(ready, "init prints the line to join with", func() error {
		_, err := c.joinLine()
		return err
	})
	line, err := c.joinLine()
	if err != nil {
		t.Fatal(err)
	}
	// Without the address: the rest of the line is the token.
	for _, b := range c.Boards()[1:] {
		b.Spawn(append([]string{"piccolo", "join"}, append(line[3:], "--name", b.Name, "--foreground")...)...)
	}
	c.states(ready, isReady, c.Boards()...)
	return c
}

// at waits until a board is Ready, and every queried node knows it at its address.
func (c *cluster) at(b *lab.Board, asked ...*lab.Board) {
	c.t.Helper()
	for _, from := range asked {
		c.Eventually(ready, fmt.Sprintf("%s at %s as %s knows it", b.Name, b.Address(), from.Name), func() error {
			n, err := c.api(from).Node(c.t.Context(), b.Name)
			if err != nil {
				return err
			}
			if n.Value.IP != b.Address() || n.Value.Status != topology.StatusReady {
				return fmt.Errorf("it is at %s, %s", n.Value.IP, state(n.Value))
			}
			return nil
		})
	}
}

// attached waits until a board's agent has a master.
func (c *cluster) attached(b *lab.Board) {
	c.t.Helper()
	c.Eventually(ready, b.Name+" has a master", func() error {
		st, err := c.api(b).Status(c.t.Context())
		if err == nil && st.Value.Self.Mode != "Online" {
			err = errors.New(st.Value.Self.Mode + ": " + st.Value.Self.ModeReason)
		}
		return err
	})
}

// TestNodesMayChangeAddress: boards join without an address, and every one of them may get
// another address at any time; a node is its key.
func TestNodesMayChangeAddress(t *testing.T) {
	t.Parallel()
	c := startAnywhere(t, lab.Up(t, 3, lab.Options{}))
	first, second, third := c.Board(1), c.Board(2), c.Board(3)
	nodes, err := c.api(first).Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	c.chapter("a sub gets another address", func(c *cluster) {
		id := c.node(second).ID
		second.SetAddress("10.77.0.72")
		c.at(second, first, second, third)
		if c.node(second).ID != id {
			t.Error("it is another node now")
		}
	})
	c.chapter("the only master gets another address", func(c *cluster) {
		first.SetAddress("10.77.0.71")
		for _, b := range []*lab.Board{second, third} {
			c.attached(b)
		}
		c.at(first, first, second, third)
		if out := c.piccolo(first, ok("10.77.0.71:7443"), "token create").Out; strings.Contains(out, "10.77.0.11") {
			t.Errorf("the line to join with names the old address: %s", out)
		}
		names := third.Do("sh", "-c", "echo | openssl s_client -connect 10.77.0.71:7443 2>/dev/null | openssl x509 -noout -ext subjectAltName").Out
		if !strings.Contains(names, "10.77.0.71") {
			t.Errorf("the certificate does not name the new address: %s", names)
		}
		c.Eventually(soon, "discover names the new address", func() error {
			var found []struct{ Address, Name, Cluster string }
			out := third.Do("piccolo", "discover", "-o", "json").Out
			if err := json.Unmarshal([]byte(out), &found); err != nil {
				return fmt.Errorf("%q: %w", out, err)
			}
			if len(found) != 1 || found[0].Address != "10.77.0.71:7443" || found[0].Name != first.Name || found[0].Cluster != "piccolo" {
				return fmt.Errorf("it found %+v", found)
			}
			return nil
		})
	})
	c.chapter("the only master and a sub come back elsewhere after a power cut", func(c *cluster) {
		for _, b := range []*lab.Board{first, third} {
			b.PowerCut()
		}
		first.SetAddress("10.77.0.81")
		third.SetAddress("10.77.0.83")
		for _, b := range []*lab.Board{first, third} {
			b.Start()
			run(b)
		}
		for _, b := range c.Boards() {
			c.attached(b)
		}
		for _, b := range c.Boards() {
			c.at(b, first)
		}
	})
	after, err := c.api(first).Nodes(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if len(after.Value) != len(nodes.Value) {
		t.Errorf("%d nodes have become %d", len(nodes.Value), len(after.Value))
	}
}
