package runner

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func (e *engine) CorrectNames(ctx context.Context, id string, n podman.Names) error {
	err := e.call(ctx, "names", e.named(id).Name)
	if len(n.Entries) != 1 || !strings.HasPrefix(n.Entries[0], "db:") {
		err = fmt.Errorf("the names are %q, want only db", n.Entries)
	}
	e.mu.Unlock()
	return err
}

// A name that gets another address is corrected in a running container, and before each later start. A container with
// current names costs no call.
func TestNamesFollowTheirServices(t *testing.T) {
	base := instance("web")
	base.Range = topology.NetworkRanges()[0]
	withDB := func(address string) workload.Instance {
		i := base
		i.Spec.ExtraHosts = []string{"nas:192.168.1.5", "db:" + address}
		return i
	}
	run(t, func(r *rig) {
		want := func(calls string) {
			t.Helper()
			r.after(20 * time.Second)
			r.want("web", workload.StateRunning, "")
			if got := strings.Join(r.order("create", "init", "names", "start"), ", "); got != calls {
				t.Errorf("calls are %q, want %q", got, calls)
			}
			r.engine.edit(func() { r.engine.calls = nil })
		}
		r.applyPlan(withDB("10.210.0.2"))
		want("create web, start web")
		r.Restart([]string{base.ID})
		want("start web")

		r.applyPlan(withDB("10.210.0.3"))
		want("names web")
		r.applyPlan(withDB("10.210.0.3"))
		want("")
		r.Restart([]string{base.ID})
		want("init web, names web, start web, names web")

		r.engine.edit(func() { r.engine.fails["names"] = errors.New("no space left on device") })
		r.applyPlan(withDB("10.210.0.2"))
		want("names web")
		r.engine.edit(func() { delete(r.engine.fails, "names") })
		want("names web")
		want("")
	})
}
