package api

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestDataWithoutABackupIsListed(t *testing.T) {
	bind := func(source, target string, readOnly bool) workload.Mount {
		return workload.Mount{Type: workload.MountBind, Source: source, Target: target, ReadOnly: readOnly}
	}
	app := workload.App{
		Name: "shop", Volumes: map[string]workload.Volume{"db": {}},
		Protections: map[string]workload.Protection{"db": {Copies: new(1)}, "/srv/shop/data": {Backup: workload.BackupPolicy{To: "nas"}}},
		Services: []workload.Service{{Name: "web", Spec: workload.ContainerSpec{Mounts: []workload.Mount{
			{Type: workload.MountVolume, Source: "db", Target: "/db"},
			bind("/srv/shop/data", "/data", false), bind("/srv/shop/data/themes", "/themes", true), bind("/srv/shop/conf", "/conf", true),
			bind("/etc/localtime", "/etc/localtime", true), bind("/run/docker.sock", "/run/docker.sock", true),
		}}}},
	}
	web := workload.InstanceStatus{App: "shop", Service: "web", Anonymous: []string{"/data/cache", "/var/lib/state"}}
	other := workload.InstanceStatus{App: "hidden", Service: "web", Anonymous: []string{"/private"}}
	want := []string{"shop/db", "/srv/shop/conf (read-only in shop)", "/var/lib/state (anonymous volume of shop/web)"}
	if got := unsavedData([]workload.App{app}, []workload.InstanceStatus{web, web, other}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
