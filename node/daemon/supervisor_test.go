package daemon

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

// What a node does as a member ends with its membership, in an orderly
// way and waited for, and the daemon keeps running.
func TestMemberTasksStopWithTheMembership(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, scope := newSupervisor(), newMembershipScope()
		var log []string
		part := func(ctx context.Context) error {
			<-ctx.Done()
			log = append(log, "goodbye")
			return nil
		}
		s.start("gossip", scope.scoped(part))
		synctest.Wait()
		if len(log) > 0 {
			t.Fatal("it ended at once")
		}
		scope.leave(t.Context())
		if !slices.Equal(log, []string{"goodbye"}) {
			t.Errorf("after the scope: %v", log)
		}
		scope.end() // again
		synctest.Wait()
		select {
		case <-s.ended:
			t.Error("the daemon has ended with it")
		default:
		}
		if err := s.finish(); err != nil {
			t.Error(err)
		}
	})
}

// TestScopeEndsWithTheDaemon, and a part that fails ends it, in the scope and
// at its end.
func TestScopeEndsWithTheDaemon(t *testing.T) {
	t.Parallel()
	fails := func(ctx context.Context) error {
		<-ctx.Done()
		return errors.New("no way out")
	}
	synctest.Test(t, func(t *testing.T) {
		s, scope := newSupervisor(), newMembershipScope()
		s.start("a", scope.scoped(fails))
		if err := s.finish(); err == nil || !strings.Contains(err.Error(), "a: no way out") {
			t.Errorf("finish = %v, want the error of a", err)
		}
		s, scope = newSupervisor(), newMembershipScope()
		s.start("b", scope.scoped(fails))
		s.start("c", scope.scoped(func(context.Context) error { return errors.New("cannot listen") }))
		<-s.ended
		scope.leave(t.Context())
		if err := s.finish(); err == nil || !strings.Contains(err.Error(), "c: cannot listen") {
			t.Errorf("finish = %v, want the error of c", err)
		}
	})
}
