package addressing_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/addressing"
)

func TestDepartingDependencyKeepsWhatNoOtherServiceClaims(t *testing.T) {
	client := instance(shop(), "board", 1)
	client.DependsOn = []workload.Dependency{{Service: "web"}}
	plans := map[string][]workload.Instance{"n-1": {client}, "n-2": {instance(shop(), "web", 1)}}

	withoutPorts, successor, renamed := shop(), shop(), shop()
	withoutPorts.Service("web").Spec.Ports = nil
	successor.Name = "store"
	renamed.Service("web").Spec.Networks[0].Aliases = []string{"web"}
	renamed.Service("web").Name = "front"

	for name, test := range map[string]struct {
		apps                   []workload.App
		stopped                bool
		wantService, wantPorts bool
	}{
		"removed app":            {wantService: true, wantPorts: true},
		"stopped app":            {apps: []workload.App{withoutPorts}, stopped: true, wantService: true, wantPorts: true},
		"revision without ports": {apps: []workload.App{withoutPorts}, wantService: true},
		"removed service":        {apps: []workload.App{{Name: "shop"}}, wantService: true},
		"port of another app":    {apps: []workload.App{successor}, wantService: true},
		"alias of a new service": {apps: []workload.App{renamed}},
	} {
		apps := addressing.WithDeparting(test.apps, map[string]bool{"shop": test.stopped}, plans)
		web := apps[len(apps)-1].Service("web")
		if got := web != nil; got != test.wantService {
			t.Errorf("%s: has the service = %t, want %t", name, got, test.wantService)
		}
		if got := web != nil && len(web.Spec.Ports) > 0; got != test.wantPorts {
			t.Errorf("%s: has its ports = %t, want %t", name, got, test.wantPorts)
		}
	}
}
