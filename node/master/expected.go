package master

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// maxExpected limits the list of expected boards, which is read in full whenever one joins.
const maxExpected = 4 * maxNodes

// ExpectNode stores an expected board, replacing any entry with the same name. This lets a board that joined and was
// removed join again.
func (m *Master) ExpectNode(ctx context.Context, e topology.ExpectedNode) error {
	if err := topology.Understood(m.nodes.Masters(), 1, "expected boards"); err != nil {
		return err
	}
	return loop.Retry(func() error { return m.tryExpectNode(ctx, e) }, store.ErrConflict)
}

func (m *Master) tryExpectNode(ctx context.Context, e topology.ExpectedNode) error {
	rows, revision, err := m.expected.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return err
	}
	for _, n := range m.nodes.Values() {
		if n.Called(e.Name) {
			return fmt.Errorf("%w: %s is already a node: to replace its SD card or board, run `piccolo node rm %s` first", store.ErrExists, e.Name, n.Name)
		}
	}
	write, others := m.expected.OpCreate(e.Name, e), 0
	for _, r := range rows {
		switch {
		case r.Key == e.Name:
			write = m.expected.OpUpdate(e.Name, r.Revision, e)
		case r.Value.SameBoard(e):
			return fmt.Errorf("%w: this board is listed as %s: run `piccolo node expect rm %s` first", store.ErrExists, r.Key, r.Key)
		default:
			others++
		}
	}
	if others >= maxExpected {
		return fmt.Errorf("%w: the limit of %d expected boards is reached: remove one with `piccolo node expect rm`", topology.ErrClusterFull, others)
	}
	_, err = m.opts.Store.Commit(ctx, m.expected.OpCheckAll(revision), write)
	return err
}

// ListExpectedNodes returns the expected boards sorted by name, including those that have joined.
func (m *Master) ListExpectedNodes(ctx context.Context) ([]topology.ExpectedNode, error) {
	_, list, err := m.readExpected(ctx)
	return list, err
}

func (m *Master) readExpected(ctx context.Context) ([]store.Record[topology.ExpectedNode], []topology.ExpectedNode, error) {
	rows, _, err := m.expected.List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return nil, nil, err
	}
	list := make([]topology.ExpectedNode, len(rows))
	for i, r := range rows {
		list[i] = r.Value
	}
	return rows, list, nil
}

// DeleteExpectedNode deletes an expected board. If the board has joined, its node is unaffected.
func (m *Master) DeleteExpectedNode(ctx context.Context, name string) error {
	return m.expected.Delete(ctx, name, store.AnyRevision)
}

// claimExpected applies the name and labels of the matching expected board to a registration. The returned operation
// must be committed together with the new node, so that each board joins only once.
func (m *Master) claimExpected(ctx context.Context, r workload.Registration) (workload.Registration, store.Op, error) {
	rows, list, err := m.readExpected(ctx)
	if err != nil {
		return r, store.Op{}, err
	}
	i := topology.FindExpected(list, r.Hardware)
	if i < 0 {
		return r, store.Op{}, fmt.Errorf("%w: this board (%s) is not expected: add it with `piccolo node expect`", auth.ErrDenied, r.Hardware)
	}
	e := list[i]
	if e.NodeID != "" {
		return r, store.Op{}, fmt.Errorf("%w: this board (%s) already joined as %s: run `piccolo node rm %s` and `piccolo node expect` to let it join again", auth.ErrDenied, r.Hardware, e.Name, e.Name)
	}
	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	maps.Copy(labels, e.Labels)
	if err := topology.ValidateLabels(labels); err != nil {
		return r, store.Op{}, topology.Invalidf("combined labels of the SD card and expected board %s: %w", e.Name, err)
	}
	r.Name, r.Labels, e.NodeID = e.Name, labels, r.NodeID
	return r, m.expected.OpUpdate(rows[i].Key, rows[i].Revision, e), nil
}
