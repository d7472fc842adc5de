package apps

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestReplacedDataIsDetected(t *testing.T) {
	with := func(service, volume, name string) workload.App {
		spec := workload.ContainerSpec{Mounts: []workload.Mount{{Type: workload.MountVolume, Source: volume, Target: "/data"}}}
		return workload.App{Name: "shop", Services: []workload.Service{{Name: service, Spec: spec}}, Volumes: map[string]workload.Volume{volume: {Name: name}}}
	}
	for _, c := range [][4]string{
		{"db", "data", "", ""}, {"sql", "data", "", ""}, {"db", "new", "piccolo-shop-data", ""},
		{"db", "new", "", "volume data"}, {"sql", "new", "", "volume data"}, {"db", "data", "custom", "volume data"}, {"db", "", "", "volume data"},
	} {
		next := with(c[0], c[1], c[2])
		if got := replacedData(with("db", "data", ""), next, c[0], next.Services[0].Spec.Mounts[0]); got != c[3] {
			t.Errorf("replacedData for %q = %q, want %q", c, got, c[3])
		}
	}
}
