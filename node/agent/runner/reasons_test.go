package runner

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestFirstReasonStays: Podman 4.3 keeps the ports of a start that it has refused, and says from then on that they are
// taken, and systemd keeps the scope; what a person must know is why the first one was refused, also while the container is recreated.
func TestFirstReasonStays(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		refuse := func(err error) { r.engine.edit(func() { r.engine.fails["start "+i.ID] = err }) }
		refuse(fmt.Errorf("%w: no /bin/nosuch", podman.ErrRejected))
		r.applyPlan(i)
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "no /bin/nosuch; attempt 2 in ")
		refuse(fmt.Errorf("%w: bind", podman.ErrPortInUse))
		r.after(5 * time.Second)
		r.want("web", workload.StateBackOff, "no /bin/nosuch; its port is now in use, possibly by Podman itself; attempt ")
		refuse(fmt.Errorf("%w: Unit libpod-1.scope", podman.ErrLeftovers))
		for r.count("remove") == 0 {
			r.after(100 * time.Millisecond)
		}
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "no /bin/nosuch; attempt ")
		refuse(nil)
		r.after(time.Minute)
		r.want("web", workload.StateRunning, "")
		r.engine.edit(func() { r.engine.finish(r.engine.find(i.ID), 1) })
		refuse(fmt.Errorf("%w: bind", podman.ErrPortInUse))
		r.after(5 * time.Second)
		if s := r.want("web", workload.StateBackOff, "bind; attempt "); s.Reason[:len("no /bin")] == "no /bin" {
			t.Errorf("a fixed problem is still the reason: %q", s.Reason)
		}
	})
}

// TestReasonNamesMissingAddress: the reason names the address of `ports` that the board lacks, also when Podman 4.3 has
// kept the other ports of the refused start.
func TestReasonNamesMissingAddress(t *testing.T) {
	for address, listen := range map[string]string{"10.0.0.15": "tcp4 10.0.0.15:80", "2001:DB8:0::5": "tcp6 [2001:db8::5]:80"} {
		t.Run(address, func(t *testing.T) {
			run(t, func(r *rig) {
				i := instance("web", func(i *workload.Instance) {
					i.Spec.Ports = []workload.PublishedPort{
						{HostIP: "10.0.0.1", HostPort: 70, ContainerPort: 70, Protocol: "tcp"}, {HostIP: address, HostPort: 80, ContainerPort: 80, Protocol: "tcp"},
					}
				})
				refuse := func(err error) { r.engine.edit(func() { r.engine.fails["start "+i.ID] = err }) }
				reason := "this node does not have the address " + address + "; try: change or remove it in `ports`"
				refuse(fmt.Errorf("%w: cannot listen on the TCP port: listen %s: bind: cannot assign requested address", podman.ErrNoAddress, listen))
				r.applyPlan(i)
				r.after(500 * time.Millisecond)
				r.want("web", workload.StateBackOff, reason)
				refuse(fmt.Errorf("%w: listen tcp4 10.0.0.1:70: bind", podman.ErrPortInUse))
				r.after(5 * time.Second)
				r.want("web", workload.StateBackOff, reason)
				refuse(nil)
				r.after(time.Minute)
				r.want("web", workload.StateRunning, "")
			})
		})
	}
}

// TestUnhealthyStatusIncludesLog: the last log lines are reported with the state, before the container is stopped,
// because a rollout is judged by that status.
func TestUnhealthyStatusIncludesLog(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.lives["web"] = life{unhealthy: true, says: []string{"no database"}, slow: 5 * time.Second}
		r.applyPlan(instance("web", health(2*time.Second)))
		for r.status("web").State != workload.StateUnhealthy {
			r.after(100 * time.Millisecond)
		}
		if s := r.status("web"); len(s.Log) != 1 || s.Log[0] != "no database" {
			t.Errorf("it is reported with %q", s.Log)
		}
	})
}

func TestFailureReasonHasCodeAndHidesOutput(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.engine.edit(func() { r.engine.fails["start "+i.ID] = fmt.Errorf("%w: hunter2 not found", podman.ErrNoCommand) })
		r.applyPlan(i)
		r.after(500 * time.Millisecond)
		if got := r.want("web", workload.StateBackOff, "hunter2").Why().WithoutOutput().Plain; !strings.HasSuffix(got, "no such command") {
			t.Errorf("a viewer gets %q", got)
		}
	})
	for _, c := range pullCodes {
		why := failure(fmt.Errorf("pull image nginx: %w", c.err))
		if old := (workload.InstanceStatus{Reason: why.Plain}).Why(); why.Code != c.code || old != why {
			t.Errorf("%q has the code %q, and %q if an older node reports it", why, why.Code, old.Code)
		}
	}
}
