package runner

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/topology"
)

func TestPlannedInstanceIsCreatedAndStarted(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web", func(i *workload.Instance) {
			i.Spec.Networks = []workload.NetworkUse{{Name: "front"}, {Name: "lan"}}
			i.Networks = map[string]workload.Network{"lan": {Name: "lan"}}
			i.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}}
		})
		r.engine.networks["lan"] = podman.Network{Name: "lan"} // created by the user
		r.applyPlan(i)
		r.after(time.Second)
		s := r.want("web", workload.StateRunning, "")
		if s.Container == "" || s.StartedAt == nil || s.Restarts != 0 || s.Image != "app" {
			t.Errorf("web = %+v, want a started container of the image app without restarts", s)
		}
		if got := r.Volumes(); !slices.Equal(got, []string{"piccolo-shop-data"}) {
			t.Errorf("volumes %v", got)
		}
		r.applyPlan()
		r.after(time.Second)
		if got := r.sight(); len(got) != 0 || len(r.Statuses()) != 0 {
			t.Errorf("containers = %v and statuses = %v, want none", got, r.Statuses())
		}
		if _, stays := r.engine.networks["lan"]; !stays || len(r.engine.networks) != 1 || len(r.engine.volumes) != 1 {
			t.Errorf("piccolo's networks go, others and volumes stay: %v, %v", r.engine.networks, r.engine.volumes)
		}
		if r.next != 0 {
			t.Errorf("a timer is set without instances: %s, want 0", r.next)
		}
	})
}

// TestRemovedAppLeavesNoNetwork: an app that was removed while the daemon was off leaves no network, whose addresses
// the next one may be given. One whose container went too leaves none either.
func TestRemovedAppLeavesNoNetwork(t *testing.T) {
	for name, alone := range map[string]bool{"with its container": false, "the network alone": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.networks["lan"] = podman.Network{Name: "lan"} // created by the user
				front := func(i *workload.Instance) { i.Spec.Networks = []workload.NetworkUse{{Name: "front"}} }
				r.applyPlan(instance("web", front))
				r.after(time.Second)
				r.stop()
				if alone {
					r.engine.edit(func() { clear(r.engine.boxes) })
				}
				r.start()
				r.after(time.Second)
				r.applyPlan()
				r.after(time.Minute)
				if _, stays := r.engine.networks["lan"]; !stays || len(r.engine.networks) != 1 || len(r.sight()) != 0 {
					t.Errorf("left: %v, %v", r.engine.networks, r.sight())
				}
			})
		})
	}
}

// TestNewAppWaitsForAddressesInUse: a removed app may still be stopping when the next one gets its addresses, or those
// of its network. The new app waits without failing.
func TestNewAppWaitsForAddressesInUse(t *testing.T) {
	at := func(network, address string) func(*workload.Instance) {
		return func(i *workload.Instance) {
			i.Spec.StopGrace = topology.Duration(10 * time.Second)
			i.Spec.Networks = []workload.NetworkUse{{Name: "net", IPv4Address: address}}
			i.Networks = map[string]workload.Network{"net": {Name: network, Subnets: []string{"10.9.8.32/27"}}}
		}
	}
	for name, next := range map[string]struct{ network, address, waits string }{
		"address": {"first", "10.9.8.35", "address 10.9.8.35"},
		"network": {"second", "10.9.8.34", "the addresses of network second"},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.lives["web"] = life{slow: 10 * time.Second}
				r.engine.networks["left"] = podman.Network{ // by another cluster
					Name: "left", Subnets: []podman.Subnet{{Subnet: "10.9.8.0/24"}}, Labels: map[string]string{workload.LabelCluster: "other"},
				}
				r.applyPlan(instance("web", at("first", "10.9.8.35")))
				r.after(time.Second)
				r.want("web", workload.StateRunning, "")
				r.applyPlan(instance("next", at(next.network, next.address)))
				r.after(time.Second)
				r.want("next", workload.StatePending, "to release "+next.waits)
				r.after(time.Minute)
				if s := r.want("next", workload.StateRunning, ""); s.Failures != 0 || len(r.engine.networks) != 1 {
					t.Errorf("%+v with %v", s, r.engine.networks)
				}
			})
		})
	}
}

// TestAddressesOfAnotherCluster: a container that was left from another cluster keeps its
// network's addresses. The reason says how to have them back.
func TestAddressesOfAnotherCluster(t *testing.T) {
	run(t, func(r *rig) {
		left := podman.Network{Name: "left", Subnets: []podman.Subnet{{Subnet: "10.9.8.0/24"}}, Labels: map[string]string{workload.LabelCluster: "other"}}
		r.engine.networks["left"] = left
		r.engine.edit(func() {
			r.engine.put(podman.Spec{Name: "old", Image: "app", Networks: []podman.NetworkUse{{Name: "left"}}, Labels: left.Labels}, podman.StateExited)
		})
		r.applyPlan(instance("web", func(i *workload.Instance) {
			i.Spec.Networks = []workload.NetworkUse{{Name: "net"}}
			i.Networks = map[string]workload.Network{"net": {Name: "mine", Subnets: []string{"10.9.8.32/27"}}}
		}))
		r.after(time.Second / 2) // the second attempt comes after 0.8 s at the earliest
		r.want("web", workload.StateBackOff, "sudo podman network rm -f left`")
	})
}

// TestForeignContainersAreUntouched: what is not this cluster's is not touched, whatever its name.
func TestForeignContainersAreUntouched(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.engine.edit(func() {
			for name, labels := range map[string]map[string]string{
				"mine": nil, "other-cluster": {workload.LabelCluster: "away", workload.LabelInstance: "shop-x-1-0"}, i.ID: nil,
			} {
				r.engine.put(podman.Spec{Name: name, Image: "app", Labels: labels}, podman.StateRunning)
			}
		})
		before := r.sight()
		r.applyPlan(i)
		r.after(time.Minute)
		if got := r.sight(); !slices.Equal(got, before) {
			t.Errorf("%v, was %v", got, before)
		}
		r.want("web", workload.StateBackOff, i.ID+" is in use by a container that this cluster does not manage")
	})
}

// TestNothingChangesWithoutPlan: the plan may only be unreadable.
func TestNothingChangesWithoutPlan(t *testing.T) {
	run(t, func(r *rig) {
		r.applyPlan(instance("web"))
		r.after(time.Second)
		r.stop()
		r.start()
		r.after(time.Minute)
		if got := r.sight(); len(got) != 1 || r.count("stop") != 0 {
			t.Errorf("containers = %v after %d stops, want one container and no stops", got, r.count("stop"))
		}
	})
}

func TestOldInstanceStopsBeforeNewStarts(t *testing.T) {
	run(t, func(r *rig) {
		old, next := instance("web", env("V", "1")), instance("web", env("V", "2"))
		r.engine.lives["web"] = life{slow: 3 * time.Second}
		r.applyPlan(old)
		r.after(time.Second)
		r.applyPlan(next)
		r.after(time.Second)
		for _, s := range r.Statuses() {
			if want := map[string]workload.InstanceState{old.ID: workload.StateStopping, next.ID: workload.StatePending}[s.ID]; s.State != want {
				t.Errorf("status = %+v, want state %s", s, want)
			}
			if s.ID == next.ID && !strings.Contains(s.Reason, "waiting for previous instance "+old.ID+" to stop") {
				t.Error(s.Reason)
			}
		}
		r.after(5 * time.Second)
		r.want("web", workload.StateRunning, "")
		if len(r.Statuses()) != 1 || r.engine.overlap["web"] > 0 {
			t.Errorf("statuses = %+v and overlaps = %v, want one status and no overlap", r.Statuses(), r.engine.overlap)
		}
	})
}

func TestOldAndNewRunIfBothArePlanned(t *testing.T) {
	run(t, func(r *rig) {
		old, next := instance("web", env("V", "1")), instance("web", env("V", "2"))
		r.applyPlan(old)
		r.after(time.Second)
		r.applyPlan(old, next)
		r.after(time.Second)
		if got := r.sight(); len(got) != 2 || r.engine.overlap["web"] != 1 {
			t.Errorf("containers = %v, want two that run at the same time", got)
		}
	})
}

// TestStartWaitsForPortOrDevice: a port or a device is free before the next one takes it.
func TestStartWaitsForPortOrDevice(t *testing.T) {
	port := func(ip string, n int) func(*workload.Instance) {
		return func(i *workload.Instance) {
			i.Spec.Ports = []workload.PublishedPort{{HostIP: ip, HostPort: n, ContainerPort: 80, Protocol: "tcp"}}
		}
	}
	device := func(i *workload.Instance) {
		i.Spec.Devices = []workload.Device{{Source: "/dev/null", Target: "/dev/tty", Permissions: "rw"}}
	}
	for name, c := range map[string]struct {
		a, b func(*workload.Instance)
		why  string
	}{
		"port":            {port("", 80), port("", 80), "to release port 80/tcp"},
		"port and any":    {port("10.0.0.1", 80), port("", 80), "to release port 80/tcp"},
		"other addresses": {port("10.0.0.1", 80), port("10.0.0.2", 80), ""},
		"other ports":     {port("", 80), port("", 81), ""},
		"device":          {device, device, "to release /dev/null"},
		"nothing":         {device, port("", 80), ""},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.lives["old"] = life{slow: 3 * time.Second}
				r.applyPlan(instance("old", c.a))
				r.after(time.Second)
				r.applyPlan(instance("new", c.b))
				r.after(time.Second)
				if c.why == "" {
					r.want("new", workload.StateRunning, "")
					return
				}
				r.want("new", workload.StatePending, c.why)
				r.after(4 * time.Second)
				r.want("new", workload.StateRunning, "")
			})
		})
	}
}

// TestContainerOfAnotherVersionKeepsRunning: another version of Piccolo created it from the same spec, but knew fewer
// of its fields.
func TestContainerOfAnotherVersionKeepsRunning(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.stop()
		r.engine.edit(func() {
			labels := labels("home", i)
			labels[workload.LabelHash] = "000000000000"
			r.engine.put(podman.Spec{Name: i.ID, Image: "app", Labels: labels}, podman.StateRunning)
		})
		r.start()
		r.applyPlan(i)
		r.after(5 * time.Second)
		r.want("web", workload.StateRunning, "")
		if r.count("create") != 0 || r.count("remove") != 0 || len(r.sight()) != 1 {
			t.Errorf("calls = %v, want one container and no creation or removal", r.engine.calls)
		}
	})
}

// TestDuplicateContainerIsRemoved: a copy of a container with its labels goes, and the named one stays.
func TestDuplicateContainerIsRemoved(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.engine.edit(func() {
			r.engine.put(podman.Spec{Name: "a-copy", Image: "app", Labels: labels("home", i)}, podman.StateRunning)
			r.engine.put(podman.Spec{Name: i.ID, Image: "app", Labels: labels("home", i)}, podman.StateRunning)
			r.engine.put(podman.Spec{Name: "z-copy", Image: "app", Labels: labels("home", i)}, podman.StateRunning)
		})
		r.applyPlan(i)
		r.after(5 * time.Second)
		if got := r.sight(); len(got) != 1 || !strings.HasPrefix(got[0], i.ID+" running run 1") {
			t.Errorf("containers = %v, want only %s, in its first run", got, i.ID)
		}
	})
}

// TestPodmanOutageChangesNothing: the runner concludes nothing from the outage, and checks everything again afterwards.
func TestPodmanOutageChangesNothing(t *testing.T) {
	run(t, func(r *rig) {
		a, b := instance("a"), instance("b")
		r.applyPlan(a, b)
		r.after(time.Second)
		r.engine.edit(func() { r.engine.down = podman.ErrRefused; r.engine.changed() })
		r.after(time.Minute)
		r.want("a", workload.StateRunning, "")
		c := instance("c")
		r.applyPlan(b, c)
		r.after(time.Minute)
		r.want("a", workload.StateRunning, "")
		r.want("c", workload.StatePending, "")
		r.engine.edit(func() {
			r.engine.finish(r.engine.find(b.ID), 1)
			r.engine.down = nil
			r.engine.changed()
		})
		r.after(5 * time.Second)
		r.want("b", workload.StateRunning, "")
		r.want("c", workload.StateRunning, "")
		if got := r.sight(); len(got) != 2 {
			t.Errorf("containers = %v, want two", got)
		}
	})
}

// TestFailedPullIsRetried: it says why and when it is tried again, and goes on trying.
func TestFailedPullIsRetried(t *testing.T) {
	run(t, func(r *rig) {
		missing := func(i *workload.Instance) { i.Spec.Image = "registry/app:2" }
		r.engine.fails["pull registry/app:2"] = fmt.Errorf("pull image registry/app:2: %w", podman.ErrNoRegistry)
		r.applyPlan(instance("web", missing))
		r.after(200 * time.Millisecond)
		s := r.want("web", workload.StateBackOff, "the registry cannot be reached")
		if s.Failures != 1 || !strings.Contains(s.Reason, "attempt 2 in ") {
			t.Errorf("web = %+v, want 1 failure and the time of attempt 2", s)
		}
		r.after(time.Hour)
		if n := r.count("pull"); n < 15 || n > 25 {
			t.Errorf("%d attempts in an hour", n)
		}
		r.engine.edit(func() { clear(r.engine.fails); r.engine.remote["registry/app:2"] = podman.Image{ID: "i-2"} })
		r.after(longestDelay * 13 / 10)
		r.want("web", workload.StateRunning, "")
		r.after(steadyTime)
		if s := r.status("web"); s.Failures != 0 {
			t.Errorf("web after a steady run = %+v, want no failures", s)
		}
	})
}

// TestPermanentErrorIsRetriedSlowly: the status says that retrying will not fix it.
func TestPermanentErrorIsRetriedSlowly(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		never bool
	}{"never": {nil, true}, "platform": {podman.ErrWrongPlatform, false}, "spec": {podman.ErrBadSpec, false}} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.engine.fails["pull"] = c.err
				r.applyPlan(instance("web", func(i *workload.Instance) {
					if c.never {
						i.Spec.Image, i.Spec.PullPolicy = "nowhere", workload.PullNever
					}
				}))
				r.after(time.Second)
				r.want("web", workload.StateBackOff, "retrying alone will not fix this; attempt 2 in 5m0s")
			})
		})
	}
}

// TestFailedStartIsRetried: another program may hold the port, for example.
func TestFailedStartIsRetried(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.engine.fails["start "+i.ID] = errors.New("port 80 is taken")
		r.applyPlan(i)
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "port 80 is taken; attempt 2 in")
		r.engine.edit(func() { clear(r.engine.fails) })
		r.after(5 * time.Second)
		r.want("web", workload.StateRunning, "")
		if r.count("create") != 1 {
			t.Error("it was recreated")
		}
	})
}

// TestBrokenContainerIsRecreated: one that Podman cannot start, as after a power cut that left it half written, is
// recreated.
func TestBrokenContainerIsRecreated(t *testing.T) {
	run(t, func(r *rig) {
		i := instance("web")
		r.engine.fails["start "+i.ID] = fmt.Errorf("%w: mounting storage", podman.ErrRejected)
		r.applyPlan(i)
		r.after(500 * time.Millisecond)
		r.want("web", workload.StateBackOff, "mounting storage; attempt 2 in")
		r.after(5 * time.Second)
		if r.count("create") != 2 {
			t.Errorf("the container was created %d times, want 2", r.count("create"))
		}
		r.engine.edit(func() { clear(r.engine.fails) })
		r.after(10 * time.Second)
		r.want("web", workload.StateRunning, "")
	})
}

func TestValidateRejectsDuplicateAndIncompleteInstances(t *testing.T) {
	t.Parallel()
	i := instance("web")
	for _, bad := range [][]workload.Instance{{i, i}, {{ID: "x"}}} {
		if Validate(bad) == nil {
			t.Errorf("Validate(%+v) = nil, want an error", bad)
		}
	}
}

// TestFailedPullKeepsOldInstance: the old one runs on while the new one's image does not come, and until a newer plan
// has it again.
func TestFailedPullKeepsOldInstance(t *testing.T) {
	run(t, func(r *rig) {
		old, next := instance("web"), instance("web", func(i *workload.Instance) { i.Spec.Image = "nowhere" })
		r.applyPlan(old)
		r.after(time.Second)
		r.applyPlan(next)
		r.after(20 * time.Second)
		for _, s := range r.Statuses() {
			if s.ID == old.ID && (s.State != workload.StateRunning || s.Reason == "") || s.ID == next.ID && (s.State != workload.StateBackOff || s.Failures < 2 || s.Container != "") {
				t.Errorf("status = %+v, want the old instance running with a reason, and the new one backing off without a container", s)
			}
		}
		r.applyPlan(old)
		r.after(time.Second)
		r.want("web", workload.StateRunning, "")
		if got := r.sight(); len(got) != 1 || !strings.HasSuffix(got[0], "running run 1") {
			t.Errorf("containers = %v, want one, in its first run", got)
		}
		r.applyPlan(next)
		r.after(time.Second)
		r.engine.edit(func() { r.engine.images["nowhere"] = podman.Image{ID: "i-2"} })
		r.after(time.Minute)
		if got := r.sight(); len(got) != 1 || !strings.HasPrefix(got[0], next.ID+" running") {
			t.Errorf("containers = %v, want only %s, running", got, next.ID)
		}
	})
}
