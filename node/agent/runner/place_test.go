package runner

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// TestDNSContainerFollowsNodeAddress: a container that serves DNS is recreated when the node has another address, and
// only then; after a power cut it starts soon after the address comes.
func TestDNSContainerFollowsNodeAddress(t *testing.T) {
	run(t, func(r *rig) {
		address := func(ip string) { r.engine.edit(func() { r.engine.address = ip }) }
		i := instance("dns", func(i *workload.Instance) {
			i.Spec.Ports = []workload.PublishedPort{{HostPort: 53, ContainerPort: 53, Protocol: "udp"}}
			i.Spec.PullPolicy = workload.PullAlways
		})
		r.engine.edit(func() { r.engine.remote["app"] = r.engine.images["app"] })
		address("10.0.0.1")
		r.applyPlan(i)
		r.after(time.Hour)
		if n := r.count("create"); n != 1 {
			t.Errorf("%d containers at one address", n)
		}
		r.engine.edit(func() { clear(r.engine.remote) }) // resolving the registry's name may need this container
		address("10.0.0.2")
		r.after(time.Hour)
		r.want("dns", workload.StateRunning, "")
		if n := r.count("create"); n != 2 || r.engine.find(i.ID).Ports[0].HostIP != "10.0.0.2" {
			t.Errorf("%d containers, the last not at the second address", n)
		}
		reboot := func(without time.Duration, ip string) {
			address("")
			r.powerCut(podman.StateExited)
			r.applyPlan(i)
			r.after(without)
			r.want("dns", workload.StateBackOff, "no address")
			address(ip)
			r.after(addressDelay + time.Second)
			r.want("dns", workload.StateRunning, "")
		}
		reboot(20*time.Minute, "10.0.0.2")
		reboot(placeAgain/2, "10.0.0.3")
		if n := r.count("create"); n != 3 {
			t.Errorf("%d containers at three addresses", n)
		}
	})
}
