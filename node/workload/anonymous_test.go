package workload_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// postgres18 returns an app whose service mounts a volume below the image's VOLUME, /pg.
func postgres18(service string, p workload.Protection, change ...func(*workload.Service)) workload.App {
	s := workload.Service{Name: service, Replicas: 1}
	s.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/pg/data"}}
	for _, f := range change {
		f(&s)
	}
	app := workload.App{Name: "shop", Services: []workload.Service{s}, Volumes: map[string]workload.Volume{"data": {}}}
	if p != (workload.Protection{}) {
		app.Protections = map[string]workload.Protection{"data": p}
	}
	return app
}

func TestAdoptedVolumeOutlastsEditsOfItsApp(t *testing.T) {
	copies := workload.Protection{Copies: new(1), Backup: workload.BackupPolicy{To: "usb"}}
	backup := workload.Protection{Backup: workload.BackupPolicy{To: "nas", Stop: true}}
	file := postgres18("db", copies)
	running := file.Adopt("db", "/pg", "db-pg")
	if !reflect.DeepEqual(file, postgres18("db", copies)) {
		t.Fatalf("Adopt modified its app: %+v", file)
	}
	mounts := func(m workload.Mount) func(*workload.Service) {
		return func(s *workload.Service) { s.Spec.Mounts = append(s.Spec.Mounts, m) }
	}
	for name, test := range map[string]struct {
		next workload.App
		want string
	}{
		"the same file":      {file, "data [db] usb mirrored; db-pg [db] usb mirrored"},
		"the same revision":  {running, "data [db] usb mirrored; db-pg [db] usb mirrored"},
		"another protection": {postgres18("db", backup), "data [db] nas; db-pg [db] nas"},
		"no protection":      {postgres18("db", workload.Protection{}), "data [db]; db-pg [db]"},
		"a renamed service":  {postgres18("pg", backup), "data [pg] nas; db-pg [pg] nas"},
		"a declared volume": {
			postgres18("db", backup, mounts(workload.Mount{Type: workload.MountVolume, Target: "/pg"})),
			"data [db] nas; db-pg [db] nas",
		},
		"a mount in its place": {
			postgres18("db", backup, mounts(workload.Mount{Type: workload.MountTmpfs, Target: "/pg"})),
			"data [db] nas",
		},
		"a disposable volume": {
			postgres18("db", backup, func(s *workload.Service) { s.Disposable = []string{"/pg"} }),
			"data [db] nas",
		},
	} {
		var got []string
		for _, d := range test.next.WithAdopted(running).Data() {
			text := strings.TrimSpace(fmt.Sprintln(d.Name, d.Services, d.Protection.Backup.To))
			if d.Protection.Mirrored() {
				text += " mirrored"
			}
			got = append(got, text)
		}
		if got := strings.Join(got, "; "); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
	if again := file.WithAdopted(running); !reflect.DeepEqual(again, running) {
		t.Errorf("an unchanged file changes the app:\n got %+v\nwant %+v", again, running)
	}
}

func TestRemovedNodeLeavesOnlyAnonymousData(t *testing.T) {
	app := workload.App{Name: "shop", Services: []workload.Service{
		{Name: "db", Replicas: 1, Disposable: []string{"/cache"}},
		{Name: "web", Replicas: 2},
	}}
	var planned []workload.Instance
	var statuses []workload.InstanceStatus
	for _, s := range app.Services {
		planned = append(planned, workload.Instance{App: "shop", Service: s.Name, Slot: "1"})
		statuses = append(statuses, workload.InstanceStatus{
			App: "shop", Service: s.Name, Slot: "1",
			Anonymous: []string{"/cache", "/data", "/log"}, Unwritten: []string{"/log"},
		})
	}
	var left workload.LeftData
	left.LeaveAnonymous(planned, statuses, []workload.App{app})
	if got, want := fmt.Sprint(left.Slots, left.Anonymous), "[shop/db/1] map[shop/db/1:[/data]]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
