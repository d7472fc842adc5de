package provision

import (
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestOnlyNewOrResumedBoardReplacesNode(t *testing.T) {
	old := Predecessor{Node: topology.Node{ID: "old", Name: "attic"}}
	joined := []topology.Node{{ID: "new", Name: "attic"}}
	for name, c := range map[string]struct {
		board   facts
		others  []topology.Node
		refusal string
	}{
		"new board":        {},
		"interrupted join": {board: facts{nodeKey: true}, others: joined},
		"completed join":   {board: facts{member: &membership{ID: "new", Name: "attic"}}, others: joined},
		"old card":         {board: facts{member: &membership{ID: "old", Name: "attic"}}, refusal: "the identity"},
		"another node":     {board: facts{member: &membership{ID: "other", Name: "hall"}}, refusal: "already node hall"},
		"second new board": {others: joined, refusal: "another board has joined"},
	} {
		wantError(t, name, old.checkSuccessor(&c.board, c.others), c.refusal)
	}
}
