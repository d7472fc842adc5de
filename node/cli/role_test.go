package cli

import "testing"

func TestRoles(t *testing.T) {
	b := newBench(t)
	b.serve()
	for _, x := range []struct {
		verb, node, out, errs string
		code                  int
	}{
		{"promote", "board-2", "Node board-2 is restarting as a master.", "", 0},
		{"promote", "board-1", "Node board-1 is already a master; nothing was changed.", "", 0},
		{"demote", "board-1", "Node board-1 is restarting as a sub.", "", 0},
		{"demote", "board-2", "Node board-2 is already a sub; nothing was changed.", "", 0},
		{"demote", "board-3", "", "is not in this cluster", 3},
	} {
		b.want(x.code, b.do(t.Context(), "node", x.verb, x.node), x.out, x.errs)
	}
}
