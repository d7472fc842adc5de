package api

import (
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// keptApp is an app as it is wanted.
type keptApp struct {
	Apps
	app workload.App
}

func (k keptApp) App(name string) (workload.AppRecord, workload.App, error) {
	if name != k.app.Name {
		return workload.AppRecord{}, workload.App{}, store.ErrNotFound
	}
	return workload.AppRecord{}, k.app, nil
}

// keptOnNodes are the volumes on nodes.
type keptOnNodes struct{ Work }

func (keptOnNodes) Volumes() []workload.KeptVolume {
	return []workload.KeptVolume{
		{Name: "piccolo-shop-db", App: "shop", Volume: "db", Node: "n-1"}, {Name: "piccolo-shop-db", App: "shop", Volume: "db", Node: "n-2"},
		{Name: "piccolo-zoo-db", App: "zoo", Volume: "db", Node: "n-1"}, {Name: "old", App: "shop", Volume: "named", Node: "n-1"},
	}
}

func TestChangedVolumeOptionsAreReportedOnce(t *testing.T) {
	size := map[string]string{"o": "size=1G"}
	had := keptApp{app: workload.App{Name: "shop", Volumes: map[string]workload.Volume{"db": {}, "named": {Name: "old"}, "nowhere": {}}}}
	for _, test := range []struct {
		app     string
		volumes map[string]workload.Volume
		want    []string
	}{
		{"shop", map[string]workload.Volume{"db": {Driver: "local", Labels: size}, "named": {Name: "old"}}, nil},
		{"shop", map[string]workload.Volume{"db": {DriverOpts: size}, "nowhere": {DriverOpts: size}}, []string{"piccolo-shop-db"}},
		{"shop", map[string]workload.Volume{"db": {Driver: "nfs"}, "named": {Name: "new", DriverOpts: size}}, []string{"piccolo-shop-db"}},
		{"shop", nil, nil},
		{"zoo", map[string]workload.Volume{"db": {DriverOpts: size}}, nil},
	} {
		s := &Service{Options: Options{AppRecords: had, AppStatus: keptOnNodes{}}}
		got := s.keptVolumes(workload.App{Name: test.app, Volumes: test.volumes})
		if !slices.EqualFunc(got, test.want, func(note, volume string) bool { return strings.HasPrefix(note, "volume "+volume+" keeps its data") }) {
			t.Errorf("%s with %+v: %q, want one for each of %v", test.app, test.volumes, got, test.want)
		}
	}
}
