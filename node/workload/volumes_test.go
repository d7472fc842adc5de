package workload_test

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// The list has the volumes that any revision of an app names, and those
// of removed apps, but no others.
func TestKeptVolumesListsOnlyThoseOfApps(t *testing.T) {
	app := func(name string, volumes map[string]workload.Volume) workload.App {
		return workload.App{Name: name, Volumes: volumes}
	}
	revisions := []workload.App{
		app("shop", map[string]workload.Volume{"data": {}, "music": {Name: "music", External: true}}),
		app("shop", map[string]workload.Volume{"data": {}, "old": {}}),
		app("radio", map[string]workload.Volume{"songs": {Name: "music", External: true}}),
	}
	mounts := []workload.Mount{{Type: workload.MountVolume, Source: "data", Target: "/data"}, {Type: workload.MountVolume, Target: "/nameless"}, {Type: workload.MountBind, Source: "/srv", Target: "/srv"}}
	planned := []workload.Instance{{ID: "shop-web-1-0", App: "shop", Spec: workload.ContainerSpec{Mounts: mounts}, Volumes: revisions[0].Volumes}}
	got := ""
	for _, v := range workload.KeptVolumes([]string{"foreign", "music", "piccolo-gone-data", "piccolo-shop-data", "piccolo-shop-old"}, revisions, planned) {
		got += fmt.Sprintf("%s %q %q %v %v\n", v.Name, v.App, v.Volume, v.External, v.UsedBy)
	}
	want := `music "shop" "music" true []
music "radio" "songs" true []
piccolo-gone-data "" "" false []
piccolo-shop-data "shop" "data" false [shop-web-1-0]
piccolo-shop-old "shop" "old" false []
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}
