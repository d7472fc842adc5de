package runner

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/podman"
)

// TestChangedNetworkIsRecreated: only the containers on that network are recreated with it. While another app uses the
// network, it stays, the status says so, and all containers keep running.
func TestChangedNetworkIsRecreated(t *testing.T) {
	run(t, func(r *rig) {
		on := func(service, app string, n workload.Network) workload.Instance {
			return instance(service, func(i *workload.Instance) {
				i.App, i.Networks = app, map[string]workload.Network{"net": n}
				i.Spec.Networks = []workload.NetworkUse{{Name: "net"}}
			})
		}
		cat := on("cat", "zoo", workload.Network{Name: "piccolo-shop-net"})
		for _, step := range []struct {
			name   string
			net    workload.Network
			others []workload.Instance
			made   int // containers in all
			ipv6   bool
			reason string
		}{
			{"first", workload.Network{}, nil, 3, false, ""},
			{"changed", workload.Network{IPv6: true}, nil, 5, true, ""},
			{"labels alone", workload.Network{IPv6: true, Labels: map[string]string{"a": "b"}}, nil, 5, true, ""},
			{"joined", workload.Network{IPv6: true}, []workload.Instance{cat}, 6, true, ""},
			{"another while joined", workload.Network{}, []workload.Instance{cat}, 6, true, "network piccolo-shop-net will be updated when app zoo stops using it"},
			{"as before", workload.Network{IPv6: true}, []workload.Instance{cat}, 6, true, ""},
			{"another again", workload.Network{}, []workload.Instance{cat}, 6, true, "when app zoo stops using it"},
			{"alone", workload.Network{}, nil, 8, false, ""},
			{"changed alone", workload.Network{Internal: true}, nil, 10, false, ""},
		} {
			r.applyPlan(append(step.others, on("web", "shop", step.net), on("db", "shop", step.net), instance("alone"))...)
			synctest.Wait()
			if now := r.status("web").State; strings.Contains(step.name, "changed") && now == workload.StateRunning {
				t.Errorf("%s: with the old network it still counts as Running", step.name)
			}
			r.after(time.Minute)
			r.want("web", workload.StateRunning, step.reason)
			r.want("db", workload.StateRunning, step.reason)
			r.want("alone", workload.StateRunning, "")
			if made, got := r.count("create"), r.engine.networks["piccolo-shop-net"]; made != step.made || got.IPv6 != step.ipv6 {
				t.Errorf("%s: %d containers in all, want %d; the network is %+v", step.name, made, step.made, got)
			}
		}
	})
}

// A board that joins its cluster again has its earlier containers, and may get their instances one plan after another.
func TestReturningInstanceLeavesAnOutdatedNetwork(t *testing.T) {
	run(t, func(r *rig) {
		on := func(service string, n workload.Network) workload.Instance {
			return instance(service, func(i *workload.Instance) {
				i.App = "shop"
				i.Networks = map[string]workload.Network{"net": n}
				i.Spec.Networks = []workload.NetworkUse{{Name: "net"}}
			})
		}
		before := workload.Network{}
		now := workload.Network{IPv6: true}
		r.applyPlan(on("web", before), on("db", before))
		r.after(time.Minute)

		r.stop()
		r.start()
		r.Apply([]workload.Instance{on("db", now)}, true)
		r.after(time.Second)
		r.applyPlan(on("web", now), on("db", now))
		r.after(5 * time.Minute)

		r.want("web", workload.StateRunning, "")
		r.want("db", workload.StateRunning, "")
		if got := r.engine.networks["piccolo-shop-net"]; !got.IPv6 {
			t.Errorf("the network is still %+v, want it with IPv6", got)
		}
	})
}

// TestExternalNetworkStays: the app that made a network is gone, and another one that joins it
// has no container for a while.
func TestExternalNetworkStays(t *testing.T) {
	run(t, func(r *rig) {
		r.engine.networks["lan"] = podman.Network{Name: "lan", Labels: map[string]string{workload.LabelCluster: r.opts.Cluster}}
		web := func(hold string) workload.Instance {
			return instance("web", func(i *workload.Instance) {
				i.Hold = hold
				i.Spec.Networks = []workload.NetworkUse{{Name: "lan"}}
				i.Networks = map[string]workload.Network{"lan": {Name: "lan", External: true}}
			})
		}
		r.applyPlan(web("it waits for its disk"))
		r.after(time.Minute)
		r.applyPlan(web(""))
		r.after(time.Minute)
		if s := r.want("web", workload.StateRunning, ""); s.Failures != 0 {
			t.Errorf("web = %+v, want no failures", s)
		}
	})
}

// TestBlockedNetworkReasonIsStable: of two networks that cannot change yet, the same is named each time. Else the node
// would report, and the masters write, again and again.
func TestBlockedNetworkReasonIsStable(t *testing.T) {
	i := instance("web", func(i *workload.Instance) { i.Spec.Networks = []workload.NetworkUse{{Name: "front"}, {Name: "back"}} })
	w := &Runner{joined: map[string]string{"shop/front": "shop-front", "shop/back": "shop-back"}}
	for range 30 {
		if why := w.unchanged(&i).Plain; !strings.HasPrefix(why, "network shop-front ") {
			t.Fatal(why)
		}
	}
}

// TestReasonsCanHideOtherApps checks that other apps' names are marked, and that a master of format 2 hides them too.
func TestReasonsCanHideOtherApps(t *testing.T) {
	web := workload.Instance{ID: "shop-web-1-0123abcd", App: "shop", Networks: map[string]workload.Network{"lan": {Name: "lan"}}}
	cat := web
	cat.ID, cat.App = "zoo-cat-1-0123abcd", "zoo"
	check := func(reason workload.Text) {
		t.Helper()
		if shown := reason.WithoutOthers().Plain; !strings.Contains(reason.Plain, "zoo") || strings.Contains(shown, "zoo") || shown != placement.WithoutOtherApps(reason.Plain) {
			t.Errorf("%q is shown as %q", reason, shown)
		}
	}
	for _, spec := range []workload.ContainerSpec{
		{Ports: []workload.PublishedPort{{HostPort: 80, Protocol: "tcp"}}},
		{Networks: []workload.NetworkUse{{Name: "lan", IPv4Address: "10.0.0.2"}}},
		{Devices: []workload.Device{{Source: "/dev/null"}}},
	} {
		web.Spec, cat.Spec = spec, spec
		check(collision(&web, &unit{id: cat.ID, was: &cat}))
	}
	check(collision(&web, &unit{id: cat.ID, ctr: &podman.Container{}})) // its devices are unknown

	web.Spec.Networks = []workload.NetworkUse{{Name: "lan"}}
	cat.Spec = web.Spec
	w := &Runner{joined: map[string]string{"shop/lan": "lan"}, order: []*unit{{want: &cat, was: &cat, ctr: &podman.Container{}}}}
	check(w.unchanged(&web))
}
