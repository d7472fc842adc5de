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

// maxExpected bounds the list of expected boards, which each such join reads.
const maxExpected = 4 * maxNodes

// ExpectNode keeps an expected board, in place of the one of that name. So a board that
// has joined and was removed is expected again.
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
			return fmt.Errorf("%w: %s is a node already: `piccolo node rm %s` first, if a new card or board takes its place", store.ErrExists, e.Name, n.Name)
		}
	}
	write, others := m.expected.OpCreate(e.Name, e), 0
	for _, r := range rows {
		switch {
		case r.Key == e.Name:
			write = m.expected.OpUpdate(e.Name, r.Revision, e)
		case r.Value.SameBoard(e):
			return fmt.Errorf("%w: this board is listed as %s: `piccolo node expect rm %s` first", store.ErrExists, r.Key, r.Key)
		default:
			others++
		}
	}
	if others >= maxExpected {
		return fmt.Errorf("%w: %d boards are listed, which is the most: `piccolo node expect rm` makes place", topology.ErrClusterFull, others)
	}
	_, err = m.opts.Store.Commit(ctx, m.expected.OpCheckAll(revision), write)
	return err
}

// ListExpectedNodes returns the expected boards by name, also those that have joined.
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

// DeleteExpectedNode forgets an expected board. A node that it became stays.
func (m *Master) DeleteExpectedNode(ctx context.Context, name string) error {
	return m.expected.Delete(ctx, name, store.AnyRevision)
}

// claimExpected gives a registration the name and the labels that its board is expected
// with. The write goes into the commit that makes the node: so each board gets in once.
func (m *Master) claimExpected(ctx context.Context, r workload.Registration) (workload.Registration, store.Op, error) {
	rows, list, err := m.readExpected(ctx)
	if err != nil {
		return r, store.Op{}, err
	}
	i := topology.FindExpected(list, r.Hardware)
	if i < 0 {
		return r, store.Op{}, fmt.Errorf("%w: this board (%s) is not expected: `piccolo node expect` lets it in", auth.ErrDenied, r.Hardware)
	}
	e := list[i]
	if e.NodeID != "" {
		return r, store.Op{}, fmt.Errorf("%w: this board (%s) has joined as %s before: `piccolo node rm %s` and `piccolo node expect` let it in again", auth.ErrDenied, r.Hardware, e.Name, e.Name)
	}
	labels := map[string]string{}
	maps.Copy(labels, r.Labels)
	maps.Copy(labels, e.Labels)
	if err := topology.ValidateLabels(labels); err != nil {
		return r, store.Op{}, topology.Invalidf("the labels of the card and of %s together: %w", e.Name, err)
	}
	r.Name, r.Labels, e.NodeID = e.Name, labels, r.NodeID
	return r, m.expected.OpUpdate(rows[i].Key, rows[i].Revision, e), nil
}
