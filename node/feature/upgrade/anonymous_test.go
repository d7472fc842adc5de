package upgrade

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestPlanNamesTheServicesWhoseFailoverChanges(t *testing.T) {
	app := workload.App{
		Services:    []workload.Service{{Name: "db", Replicas: 1}, {Name: "mail", Replicas: 1}, {Name: "web", Replicas: 2}},
		Protections: map[string]workload.Protection{"spool": {Copies: new(1)}},
	}
	app.Services[1].Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "spool", Target: "/spool"}}
	var instances []workload.InstanceStatus
	for _, s := range app.Services {
		instances = append(instances, workload.InstanceStatus{
			App: "shop", Service: s.Name, NodeName: "pi2", Anonymous: []string{"/data"},
		})
	}
	want := "An anonymous volume becomes data. These services fail over differently if they write to theirs:\n" +
		"  shop/db (/data) stays on pi2 instead of starting empty elsewhere\n" +
		"  shop/mail (/data) restarts once, and its copies or backups then include these files\n" +
		"For a cache, set `x-piccolo: {disposable: [PATH]}` on the service after the upgrade."
	if got := strings.Join(describeFailoverChanges(map[string]workload.App{"shop": app}, instances), "\n"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
