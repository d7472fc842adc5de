package daemon_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// bounded returns a context for a few API calls.
func bounded(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	t.Cleanup(cancel)
	return ctx
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// refused checks that err is an API error of the given kind whose text contains part.
func refused(t testing.TB, err error, kind api.Kind, part string) {
	t.Helper()
	if e, is := errors.AsType[*api.Error](err); !is || e.Kind != kind || !strings.Contains(err.Error(), part) {
		t.Errorf("got %v, want an error of kind %s with %q", err, kind, part)
	}
}

func eventually(t testing.TB, what string, problem func() error) {
	t.Helper()
	nodetest.Eventually(t, nodetest.Patience, what, problem)
}

// await repeats a request to n until want accepts the result, and returns that result.
func await[T any](t testing.TB, n *nodetest.Node, what string, get func(context.Context) (client.Answer[T], error), want func(T) bool) T {
	t.Helper()
	var a client.Answer[T]
	eventually(t, what+", as reported by "+n.Name, func() (err error) {
		if a, err = get(bounded(t)); err == nil && !want(a.Value) {
			err = fmt.Errorf("got %+v", a.Value)
		}
		return errors.Join(err, n.Err())
	})
	return a.Value
}

func waitStatus(t testing.TB, n *nodetest.Node, what string, want func(api.Status) bool) api.Status {
	t.Helper()
	return await(t, n, what, n.API().Status, want)
}

// waitNode waits until want accepts the record that asked has of a node, given by name or ID.
func waitNode(t testing.TB, asked *nodetest.Node, ref, what string, want func(topology.Node) bool) topology.Node {
	t.Helper()
	get := func(ctx context.Context) (client.Answer[topology.Node], error) { return asked.API().Node(ctx, ref) }
	return await(t, asked, ref+": "+what, get, want)
}

func waitEvents(t testing.TB, n *nodetest.Node, what string, want func([]api.Event) bool) []api.Event {
	t.Helper()
	get := func(ctx context.Context) (client.Answer[[]api.Event], error) {
		return n.API().Events(ctx, api.EventQuery{})
	}
	return await(t, n, what, get, want)
}

// waitContainer waits until n reports a container, with its usage, that want accepts.
func waitContainer(t testing.TB, n *nodetest.Node, what string, want func(workload.Container) bool) {
	t.Helper()
	get := func(ctx context.Context) (client.Answer[[]workload.Container], error) {
		return n.API().Containers(ctx, "", true)
	}
	await(t, n, what, get, func(all []workload.Container) bool { return slices.ContainsFunc(all, want) })
}

// waitState waits until asked reports the given status for about.
func waitState(t testing.TB, asked, about *nodetest.Node, status topology.NodeStatus) {
	t.Helper()
	waitNode(t, asked, about.ID, string(status), func(n topology.Node) bool { return n.Status == status })
}

func waitMode(t testing.TB, n *nodetest.Node, mode, reason string) {
	t.Helper()
	waitStatus(t, n, "mode "+mode, func(s api.Status) bool { return s.Self.Mode == mode && strings.Contains(s.Self.ModeReason, reason) })
}

func waitAdvice(t testing.TB, n *nodetest.Node, part string) {
	t.Helper()
	waitStatus(t, n, "advice "+part, func(s api.Status) bool { return strings.Contains(strings.Join(s.Advice, "\n"), part) })
}

func waitEvent(t testing.TB, n *nodetest.Node, kind, part string) {
	t.Helper()
	waitEvents(t, n, "event "+part, func(all []api.Event) bool {
		return slices.ContainsFunc(all, func(e api.Event) bool { return e.Kind == kind && strings.Contains(e.Message, part) })
	})
}

// alerts returns the messages of the active alerts of one kind.
func alerts(s api.Status, kind string) (messages []string) {
	for _, a := range s.Alerts {
		if a.Kind == kind {
			messages = append(messages, a.Message)
		}
	}
	return messages
}

// waitAlerts waits until n has exactly count active alerts of one kind, and returns their messages.
func waitAlerts(t testing.TB, n *nodetest.Node, kind string, count int) []string {
	t.Helper()
	return alerts(waitStatus(t, n, fmt.Sprint(count, " alerts ", kind), func(s api.Status) bool { return len(alerts(s, kind)) == count }), kind)
}

// waitFiles waits until files in n's data directory match pattern, and returns them.
func waitFiles(t testing.TB, n *nodetest.Node, pattern string) (found []string) {
	t.Helper()
	eventually(t, pattern+" on "+n.Name, func() (err error) {
		if found, err = filepath.Glob(n.Path(pattern)); err == nil && len(found) == 0 {
			err = os.ErrNotExist
		}
		return err
	})
	return found
}

// waitStore waits until n's store is in the given state and epoch.
func waitStore(t testing.TB, n *nodetest.Node, state api.StoreState, epoch uint64) api.SelfStatus {
	t.Helper()
	return await(t, n, fmt.Sprintf("store %s in epoch %d", state, epoch), n.API().Stale().Status, func(s api.Status) bool {
		return s.Self.Store != nil && s.Self.Store.State == state && s.Self.Epoch == epoch
	}).Self
}

// waitVoters waits until asked reports that exactly the given nodes vote, and that all others are subs.
func waitVoters(t testing.TB, asked *nodetest.Node, voters ...*nodetest.Node) {
	t.Helper()
	await(t, asked, fmt.Sprint(len(voters), " voters"), asked.API().Nodes, func(all []topology.Node) bool {
		return len(all) >= len(voters) && !slices.ContainsFunc(all, func(n topology.Node) bool {
			if slices.ContainsFunc(voters, func(v *nodetest.Node) bool { return v.ID == n.ID }) {
				return n.Role != topology.RoleMaster || n.Seat != topology.SeatVoter
			}
			return n.Role != topology.RoleSub || n.Seat != topology.SeatNone
		})
	})
}

// waitDemoted waits until n is an online sub, and checks that it has deleted the files that only masters have.
func waitDemoted(t testing.TB, n *nodetest.Node) {
	t.Helper()
	waitStatus(t, n, "an online sub", func(s api.Status) bool { return s.Self.Role == topology.RoleSub && s.Self.Mode == "Online" })
	for _, name := range []string{"ca.key", "store.key", "etcd"} {
		if _, err := os.Stat(n.Path(name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stat(%s) = %v, want ErrNotExist", name, err)
		}
	}
}

// addStandby adds a second master and waits until it is ready.
func addStandby(c *nodetest.Cluster) *nodetest.Node {
	n := c.AddMaster("standby")
	c.WaitStatus(n, topology.StatusReady)
	return n
}

// threeMasters adds two masters and waits until all three vote.
func threeMasters(t testing.TB, c *nodetest.Cluster) (first, second, third *nodetest.Node) {
	t.Helper()
	first, second, third = c.Master(), c.AddMaster("second"), c.AddMaster("third")
	c.WaitStatus(second, topology.StatusReady)
	c.WaitStatus(third, topology.StatusReady)
	waitVoters(t, first, first, second, third)
	return first, second, third
}

// patch changes a node through by, without retrying.
func patch(t testing.TB, by *nodetest.Node, ref string, p api.NodePatch) topology.Node {
	t.Helper()
	n, err := by.API().PatchNode(bounded(t), ref, p)
	ok(t, err)
	return n
}

func label(t testing.TB, by *nodetest.Node, ref, key, value string) {
	t.Helper()
	eventually(t, "a write through "+by.Name, func() error {
		_, err := by.API().PatchNode(bounded(t), ref, api.NodePatch{Labels: map[string]*string{key: &value}})
		return errors.Join(err, by.Err())
	})
}

// annotate writes a value to the store through by, and waitNote waits until a node returns it.
func annotate(t testing.TB, by *nodetest.Node, ref, value string) {
	t.Helper()
	label(t, by, ref, "note", value)
}

func waitNote(t testing.TB, asked *nodetest.Node, ref, value string) {
	t.Helper()
	waitNode(t, asked, ref, "note "+value, func(n topology.Node) bool { return n.Labels["note"] == value })
}

func configure(t testing.TB, by *nodetest.Node, change func(*topology.Config)) {
	t.Helper()
	eventually(t, "the topology is changed", func() error {
		topo, err := by.API().Topology(bounded(t))
		if err == nil {
			change(&topo.Value.Config)
			_, err = by.API().PutTopology(bounded(t), topo.Value)
		}
		return err
	})
}
