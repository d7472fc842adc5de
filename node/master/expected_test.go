package master

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// newCurrentCluster is one whose master has today's format.
func newCurrentCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t, nil)
	must[topology.Node](t)(c.changeNode(t.Context(), c.nodes.Masters()[0].ID, func(n *topology.Node) error { n.Format = topology.Format; return nil }))
	return c
}

func TestTokenForOneUse(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t)
	c.join("taken")
	token := c.token(auth.JoinOptions{Once: true})
	register := func(b *board) error {
		_, err := c.Register(t.Context(), b.id, b.registration(token))
		return err
	}
	if err := register(newBoard(t, c, "taken")); !errors.Is(err, store.ErrExists) {
		t.Fatalf("a name that is taken: %v", err)
	}
	first := newBoard(t, c, "first")
	for range 2 { // the answer may be lost
		if err := register(first); err != nil {
			t.Fatal(err)
		}
	}
	if err := register(newBoard(t, c, "second")); !errors.Is(err, auth.ErrTokenUsed) {
		t.Errorf("a second board: %v", err)
	}

	// A master of format 0 reads the record without its limit.
	parsed := must[auth.Token](t)(auth.ParseJoinToken(token))
	old := must[store.Record[auth.JoinRecord]](t)(c.tokens.Get(t.Context(), parsed.ID)).Value
	old.Once, old.UsedBy = false, ""
	if err := old.Check(parsed, topology.RoleSub, c.wall.now()); !errors.Is(err, auth.ErrTokenUnknown) {
		t.Errorf("without its limit: %v", err)
	}
}

func TestTokenForOneMaster(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t)
	token := c.token(auth.JoinOptions{Once: true, Role: topology.RoleMaster})
	for _, try := range []struct {
		name string
		want error
	}{{"first", nil}, {"second", auth.ErrTokenUsed}} {
		b := newBoard(t, c, try.name)
		must[workload.Admission](t)(c.Register(t.Context(), b.id, b.registration(c.token(auth.JoinOptions{}))))
		r := b.registration(token)
		r.Role, r.APIPort, r.Format = topology.RoleMaster, 7443, topology.Format
		if _, err := c.Register(t.Context(), b.id, r); !errors.Is(err, try.want) {
			t.Errorf("the %s sub that becomes a master: %v, want %v", try.name, err, try.want)
		}
		must[topology.Node](t)(c.changeNode(t.Context(), b.id, func(n *topology.Node) error {
			n.Role, n.Seat, n.APIPort = topology.RoleSub, topology.SeatNone, 0
			return nil
		}))
		if _, err := c.Register(t.Context(), b.id, r); !errors.Is(err, auth.ErrTokenUsed) {
			t.Errorf("the %s, as a sub again: %v", try.name, err)
		}
	}
}

func TestExpectedBoards(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t)
	token := c.token(auth.JoinOptions{ExpectedOnly: true})
	register := func(h topology.Hardware) (workload.Admission, error) {
		r := newBoard(t, c, "raspberrypi").registration(token)
		r.Hardware, r.Labels = h, map[string]string{"room": "any", "card": "7"}
		return c.Register(t.Context(), r.NodeID, r)
	}
	expect := func(e topology.ExpectedNode, want error) {
		t.Helper()
		if err := c.ExpectNode(t.Context(), e); !errors.Is(err, want) {
			t.Fatalf("expect %+v: %v, want %v", e, err, want)
		}
	}
	pi := topology.Hardware{Serial: "100000003d1d1c2a", MACs: []string{"dc:a6:32:01:02:03"}}
	if _, err := register(pi); !errors.Is(err, auth.ErrDenied) || !strings.Contains(err.Error(), pi.Serial) || !strings.Contains(err.Error(), pi.MACs[0]) {
		t.Fatalf("a board that nobody expects: %v", err)
	}
	kitchen := topology.ExpectedNode{Name: "kitchen", Serial: pi.Serial, Labels: map[string]string{"room": "kitchen"}}
	expect(kitchen, nil)
	expect(kitchen, nil)
	expect(topology.ExpectedNode{Name: "twin", Serial: "3d1d1c2a"}, store.ErrExists)
	expect(topology.ExpectedNode{Name: "barn", MAC: "dc:a6:32:01:02:04"}, nil)

	a := must[workload.Admission](t)(register(pi))
	if n := c.node(a.NodeID); a.Name != "kitchen" || n.Name != "kitchen" || !maps.Equal(n.Labels, map[string]string{"room": "kitchen", "card": "7"}) {
		t.Errorf("admitted as %s: %+v", a.Name, n)
	}
	if _, err := register(pi); !errors.Is(err, auth.ErrDenied) || !strings.Contains(err.Error(), "already joined as kitchen") {
		t.Errorf("the same board with another key: %v", err)
	}
	expect(kitchen, store.ErrExists)
	if barn := must[workload.Admission](t)(register(topology.Hardware{MACs: []string{"dc:a6:32:01:02:04"}})); barn.Name != "barn" {
		t.Errorf("by MAC: admitted as %s", barn.Name)
	}
	if list := must[[]topology.ExpectedNode](t)(c.ListExpectedNodes(t.Context())); len(list) != 2 || list[1].NodeID != a.NodeID {
		t.Errorf("list: %+v", list)
	}

	expect(topology.ExpectedNode{Name: "roof", Serial: "77aa77aa"}, nil)
	if err := c.DeleteExpectedNode(t.Context(), "roof"); err != nil {
		t.Fatal(err)
	}
	if _, err := register(topology.Hardware{Serial: "77aa77aa"}); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("a board that is no longer expected: %v", err)
	}
}

func TestExpectSeveralBoardsAtOnce(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t)
	var all errgroup.Group
	for _, digit := range []string{"1", "2", "3", "4"} {
		all.Go(func() error {
			return c.ExpectNode(t.Context(), topology.ExpectedNode{Name: "room" + digit, Serial: "3d1d1c2" + digit})
		})
	}
	if err := all.Wait(); err != nil {
		t.Error(err)
	}
}

func TestLimitsNeedNewMasters(t *testing.T) {
	t.Parallel()
	c := newCurrentCluster(t)
	b := newBoard(t, c, "old")
	r := b.registration(c.token(auth.JoinOptions{Role: topology.RoleMaster}))
	r.Role, r.APIPort, r.Format = topology.RoleMaster, 7443, 0
	must[workload.Admission](t)(c.Register(t.Context(), b.id, r))
	for _, err := range []error{
		c.CreateToken(t.Context(), auth.JoinRecord{ID: "a", Once: true}),
		c.CreateToken(t.Context(), auth.JoinRecord{ID: "b", ExpectedOnly: true}),
		c.ExpectNode(t.Context(), topology.ExpectedNode{Name: "kitchen", Serial: "3d1d1c2a"}),
	} {
		if !errors.Is(err, topology.ErrOutdated) || !strings.Contains(err.Error(), "piccolo on old is") {
			t.Errorf("got %v", err)
		}
	}
}
