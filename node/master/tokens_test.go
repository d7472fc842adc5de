package master

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

func TestSingleUseTokenAdmitsOneNode(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	c.join("taken")
	token := c.token(auth.JoinOptions{Once: true})
	register := func(b *board) error {
		_, err := c.Register(t.Context(), b.id, b.registration(token))
		return err
	}
	if err := register(newBoard(t, c, "taken")); !errors.Is(err, store.ErrExists) {
		t.Fatalf("a name that is taken: %v, want ErrExists", err)
	}
	first := newBoard(t, c, "first")
	for range 2 { // the answer may be lost
		if err := register(first); err != nil {
			t.Fatal(err)
		}
	}
	if err := register(newBoard(t, c, "second")); !errors.Is(err, auth.ErrTokenUsed) {
		t.Errorf("a second board: %v, want ErrTokenUsed", err)
	}

}

func TestSingleUseTokenPromotesOneMaster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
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
		c.change(b.id, func(n *topology.Node) { n.Role, n.Seat, n.APIPort = topology.RoleSub, topology.SeatNone, 0 })
		if _, err := c.Register(t.Context(), b.id, r); !errors.Is(err, auth.ErrTokenUsed) {
			t.Errorf("the %s, as a sub again: %v, want ErrTokenUsed", try.name, err)
		}
	}
}
