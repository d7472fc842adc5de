package master

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// A renamed node keeps its old name for whatever is bound to it. No other node gets that name.
func TestRenameReservesTheOldName(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	one, two := c.join("one"), c.join("two")
	rename := func(id, name string) (topology.Node, error) {
		return c.EditNode(t.Context(), id, func(n *topology.Node) error { return n.Rename(name) })
	}
	n, err := rename(one.id, "kitchen")
	if err != nil || n.Name != "kitchen" || !c.node(one.id).Called("one") {
		t.Fatalf("rename = %+v, %v; want a node named kitchen that keeps its old name", n, err)
	}
	for name, want := range map[string]string{"kitchen": "belongs to node kitchen", "one": "belongs to node kitchen", "a b": "invalid name"} {
		if n, err := rename(two.id, name); err == nil || !strings.Contains(err.Error(), want) || c.node(two.id).Name != "two" {
			t.Errorf("two as %s: %+v, %v, want %s", name, n, err, want)
		}
	}
	register := func(name, want string) {
		t.Helper()
		b := newBoard(t, c, name)
		if _, err := c.Register(t.Context(), b.id, b.registration(c.token(auth.JoinOptions{}))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a new board %s: %v, want %s", name, err, want)
		}
	}
	register("one", "choose a different name with --name")
	register("two", "choose a different name with --name")
	c.change(two.id, func(n *topology.Node) { n.Reasons = topology.Reasons{topology.ReasonUnreachable} })
	register("two", "`piccolo node rm two` on a master first")
	if n, err := rename(one.id, "one"); err != nil || n.Name != "one" || len(n.FormerNames) != 1 {
		t.Errorf("back again: %+v, %v", n, err)
	}
}
