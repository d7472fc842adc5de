package expected

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// maxExpected limits the list, which is read in full whenever a board joins.
const maxExpected = 256

// List lists the expected boards by name, including those that have joined.
var List = op.Op[op.None, []topology.ExpectedNode]{
	ID:      "listExpectedNodes",
	Route:   "GET /api/v1/expected-nodes",
	Summary: "list the expected boards",
	Needs:   auth.TokensRead,
}

// Put allows a board to join once with a token for expected boards. It replaces any entry with the same name, which
// lets a board that was removed join again.
var Put = op.Op[api.ExpectRequest, topology.ExpectedNode]{
	ID: "expectNode", Route: "PUT /api/v1/expected-nodes", Summary: "expect a board", Needs: auth.TokensWrite,
	Audit: func(r api.ExpectRequest) (string, string) {
		return "expect board", strings.TrimSpace(r.Name + " " + r.Serial + r.MAC)
	},
}

// Remove removes an expected board. If the board has already joined, its node is kept.
var Remove = op.Op[string, op.None]{
	ID: "deleteExpectedNode", Route: "DELETE /api/v1/expected-nodes/{name}", Summary: "stop expecting a board",
	Needs: auth.TokensWrite, Audit: func(name string) (string, string) { return "remove expected board", name },
}

type server struct {
	*feature.Host
	boards *records.Set[topology.ExpectedNode]
}

// Serve adds the feature to a node.
func Serve(h *feature.Host) {
	s := server{h, feature.Open[topology.ExpectedNode](h, records.Kind{
		Prefix:    "expected",
		Tag:       "expected-node",
		Noun:      "expected board",
		List:      "piccolo node expect ls",
		Limit:     maxExpected,
		Unplanned: true,
	})}
	op.Handle(h.Router, List, func(context.Context, auth.Principal, op.None) ([]topology.ExpectedNode, error) {
		return s.boards.Values(), nil
	})
	op.Handle(h.Router, Put, s.put)
	op.HandleAction(h.Router, Remove, func(ctx context.Context, _ auth.Principal, name string) error {
		return s.boards.Remove(ctx, name)
	})
	h.Hooks.ClaimBoard = s.claim
}

func (s server) put(ctx context.Context, _ auth.Principal, r api.ExpectRequest) (topology.ExpectedNode, error) {
	board := topology.ExpectedNode{
		Name:      r.Name,
		Serial:    r.Serial,
		MAC:       r.MAC,
		Labels:    r.Labels,
		CreatedAt: s.Now().UTC(),
	}
	e, err := board.Normalize()
	if err != nil {
		return e, err
	}
	for _, n := range s.Cluster.Nodes() {
		if n.Called(e.Name) {
			return e, fmt.Errorf("%w: %s is already a node: "+
				"to replace its SD card or board, run `piccolo node rm %s` first",
				store.ErrExists, e.Name, n.Name)
		}
	}
	return e, s.boards.Save(ctx, e.Name, e, func(other topology.ExpectedNode) error {
		if other.SameBoard(e) {
			return fmt.Errorf("%w: this board is listed as %s: run `piccolo node expect rm %[2]s` first",
				store.ErrExists, other.Name)
		}
		return nil
	})
}

// claim applies the name and labels of the matching expected board to a registration. The returned operations mark the
// board as joined, so that it can join only once.
func (s server) claim(ctx context.Context, r workload.Registration) (workload.Registration, []store.Op, error) {
	rows, _, err := s.boards.List(ctx) // the mirror may lag: registrations do not wait for it
	if err != nil {
		return r, nil, err
	}
	list := make([]topology.ExpectedNode, len(rows))
	for i, row := range rows {
		list[i] = row.Value
	}
	i := topology.FindExpected(list, r.Hardware)
	if i < 0 {
		return r, nil, fmt.Errorf("%w: this board (%s) is not expected: add it with `piccolo node expect`",
			auth.ErrDenied, r.Hardware)
	}
	e := list[i]
	if e.NodeID != "" {
		return r, nil, fmt.Errorf("%w: this board (%s) already joined as %s: "+
			"run `piccolo node rm %[3]s` and `piccolo node expect` to let it join again",
			auth.ErrDenied, r.Hardware, e.Name)
	}
	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	maps.Copy(labels, e.Labels)
	if err := topology.ValidateLabels(labels); err != nil {
		return r, nil, topology.Invalidf("combined labels of the SD card and expected board %s: %w", e.Name, err)
	}
	r.Name = e.Name
	r.Labels = labels
	e.NodeID = r.NodeID
	ops, err := records.Writer{}.Ops(ctx, s.boards.Put(rows[i].Key, rows[i].Revision, e))
	return r, ops, err
}
