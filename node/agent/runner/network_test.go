package runner

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

// TestSharedNetworkFollowsLatestRun: a container that shares another's network is always in that of its latest run, and
// removals come in an order that Podman accepts.
func TestSharedNetworkFollowsLatestRun(t *testing.T) {
	run(t, func(r *rig) {
		vpn := instance("vpn")
		client := instance("client", func(i *workload.Instance) { i.Spec.NetworkMode = "service:vpn" })
		joined := func(when string, vpn workload.Instance) {
			t.Helper()
			r.after(time.Minute)
			r.want("vpn", workload.StateRunning, "")
			r.want("client", workload.StateRunning, "")
			r.engine.edit(func() {
				host, guest := r.engine.find(vpn.ID), r.engine.find(client.ID)
				if host == nil || guest == nil || guest.spec.NetworkMode != podman.NetworkOf+host.ID || guest.joined != host.run {
					t.Errorf("%s: the client is in the network of run %d of %s, want %+v", when, guest.joined, guest.spec.NetworkMode, host)
				}
			})
		}
		r.applyPlan(client)
		r.after(time.Minute)
		r.want("client", workload.StatePending, "waiting for vpn to start (shared network)")
		r.applyPlan(client, vpn)
		joined("at first", vpn)
		r.engine.edit(func() {
			b := r.engine.find(vpn.ID)
			b.State, b.ExitCode, b.PID, b.FinishedAt = podman.StateExited, 1, 0, time.Now()
			r.engine.changed()
		})
		joined("after its end", vpn)
		r.powerCut(podman.StateExited)
		r.applyPlan(client, vpn)
		joined("after a power cut", vpn)
		newer := instance("vpn", env("A", "b"))
		r.applyPlan(client, newer)
		joined("after an update", newer)
		if n := r.count("create " + client.ID); n != 2 {
			t.Errorf("%d containers were made for the client, want one for each of the other's", n)
		}
		r.applyPlan()
		r.after(time.Minute)
		if left := r.sight(); len(left) > 0 {
			t.Errorf("left are %q", left)
		}
	})
}

// TestRoutesAreSetAndRestored: a container on both kinds of network gets its routes before each start, and again after
// Podman has reloaded its networks. Others cost no call.
func TestRoutesAreSetAndRestored(t *testing.T) {
	on := func(uses ...workload.NetworkUse) func(*workload.Instance) {
		return func(i *workload.Instance) {
			i.Spec.Networks, i.Range = uses, topology.NetworkRanges()[0]
		}
	}
	cluster, lan := workload.NetworkUse{Name: "default", Cluster: true, IPv4Address: "10.210.8.34"}, workload.NetworkUse{Name: "lan"}
	hub := instance("hub", on(lan, cluster))
	if got, _ := routesOf(hub); got.Default != "piccolo-shop-lan" || got.Via != "piccolo-shop-default" || fmt.Sprint(got.Ranges) != "[10.210.0.0/16 244.0.0.0/9]" {
		t.Errorf("routes are %+v", got)
	}
	run(t, func(r *rig) {
		want := func(calls string) {
			t.Helper()
			r.after(time.Minute)
			r.want("hub", workload.StateRunning, "")
			if got := strings.Join(r.order("init", "route", "start"), ", "); got != calls {
				t.Errorf("calls are %q, want %q", got, calls)
			}
			r.engine.edit(func() { r.engine.calls = nil })
		}
		r.applyPlan(hub)
		want("init hub, route hub, start hub")
		r.applyPlan(hub, instance("db", on(cluster)))
		want("start db")
		r.NetworksChanged()
		want("route hub")
		r.engine.edit(func() { r.engine.fails["route"] = errors.New("ip: not found") })
		r.Restart([]string{hub.ID})
		want("init hub, route hub, start hub")
	})
}

// TestMovesToAnotherAppsNetwork: the container is recreated there, and the other app's is not.
func TestMovesToAnotherAppsNetwork(t *testing.T) {
	on := func(i workload.Instance, network, address string) workload.Instance {
		i.Networks = map[string]workload.Network{"default": {Name: network}}
		i.Spec.Networks = []workload.NetworkUse{{Name: "default", Cluster: true, IPv4Address: address}}
		return i
	}
	run(t, func(r *rig) {
		db, tool := on(instance("db", func(i *workload.Instance) { i.App = "iot" }), "one", "10.210.8.34"), instance("tool")
		r.applyPlan(db, on(tool, "two", "10.210.8.66"))
		r.after(time.Minute)
		r.applyPlan(db, on(tool, "one", "10.210.8.35"))
		r.after(time.Minute)
		if db, tool := r.count("create "+db.ID), r.count("create "+tool.ID); db != 1 || tool != 2 {
			t.Errorf("db was created %d times, tool %d times", db, tool)
		}
	})
}
