package apps

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestEditsThatPartAServiceFromItsAnonymousDataAreRefused(t *testing.T) {
	t.Parallel()
	service := func(name, image string, replicas int, paths ...string) workload.App {
		s := workload.Service{Name: name, Mode: workload.ModeReplicated, Replicas: replicas}
		s.Spec.Image = image
		for _, path := range paths {
			s.Spec.Mounts = append(s.Spec.Mounts, workload.Mount{Type: workload.MountBind, Source: path, Target: "/files"})
		}
		return workload.App{Name: "shop", Services: []workload.Service{s}}
	}
	before := service("db", "postgres:17", 1, "/srv/dumps")
	for name, c := range map[string]struct {
		next    workload.App
		refused bool
	}{
		"update":            {service("db", "postgres:18", 1), false},
		"rename":            {service("pg", "postgres:18", 1), true},
		"rename, new image": {service("pg", "postgis:3", 1, "/srv/dumps"), true},
		"scale to 0":        {service("db", "postgres:17", 0), true},
		"removal":           {service("web", "nginx", 1), false},
	} {
		status := workload.InstanceStatus{App: "shop", Service: "db", Anonymous: []string{"/data"}}
		if err := partsFromAnonymous(before, c.next, []workload.InstanceStatus{status}); (err != nil) != c.refused {
			t.Errorf("%s: got %v, want refused to be %v", name, err, c.refused)
		}
		status.Unwritten = status.Anonymous
		if err := partsFromAnonymous(before, c.next, []workload.InstanceStatus{status}); err != nil {
			t.Errorf("%s of an unwritten volume: got %v, want no error", name, err)
		}
	}
}
