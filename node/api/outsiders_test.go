package api_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// TestStoreErrorsHaveTheirKind: none of them is a fault of Piccolo when the
// caller or the machine is at fault.
func TestStoreErrorsHaveTheirKind(t *testing.T) {
	for err, want := range map[error]api.Kind{
		store.ErrInvalid: api.KindInvalid, store.ErrTooLarge: api.KindTooLarge, store.ErrFull: api.KindUnavailable,
		store.ErrDiskFull: api.KindUnavailable, store.ErrUnreadable: api.KindInternal, store.ErrDamaged: api.KindInternal,
		topology.ErrIdentityInUse: api.KindConflict, topology.ErrClusterFull: api.KindConflict, topology.ErrTooOften: api.KindTooMany, topology.ErrNeeded: api.KindConflict,
	} {
		if got := api.Classify(fmt.Errorf("do it: %w", err)).Kind; got != want {
			t.Errorf("%v is %s, want %s", err, got, want)
		}
	}
}

// TestNamesAreNotRevealed: who may not read is answered the same for names that exist and names that do not.
func TestNamesAreNotRevealed(t *testing.T) {
	t.Parallel()
	f := start(t)
	s := f.Service
	for _, p := range []auth.Principal{auth.Anonymous(), auth.Node(f.board.ID, topology.RoleSub)} {
		there, not := err1(api.ListNodeContainers.Run(t.Context(), s.Router, p, api.NodeContainersQuery{Node: "main"})), err1(api.ListNodeContainers.Run(t.Context(), s.Router, p, api.NodeContainersQuery{Node: "nope"}))
		if kindOf(there) != kindOf(not) || kindOf(not) == api.KindNotFound {
			t.Errorf("%s: %v, but %v", p, there, not)
		}
	}
	if err := err1(api.ListNodeContainers.Run(t.Context(), s.Router, admin, api.NodeContainersQuery{Node: "nope"})); kindOf(err) != api.KindNotFound {
		t.Errorf("an administrator: %v", err)
	}
}

// TestRemovedNodesAreNotRecorded: a certificate outlives its node.
func TestRemovedNodesAreNotRecorded(t *testing.T) {
	t.Parallel()
	f := start(t)
	f.Must(err1(f.Master.SignalNode(t.Context(), f.board.Run().ID, topology.SignalRemove, "test")))
	f.Must(f.Master.Fresh(t.Context()))
	s := f.Service
	for _, id := range []string{"n-gone", f.board.ID, ""} {
		_, err := api.RemoveNode.Run(t.Context(), s.Router, auth.Node(id, topology.RoleSub), "main")
		if kindOf(err) != api.KindDenied || len(f.audit) > 0 {
			t.Errorf("%q: %v, recorded %+v", id, err, f.audit)
		}
	}
}
