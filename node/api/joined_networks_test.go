package api

import (
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
)

// wantedApps are apps as they are wanted, by name.
type wantedApps struct {
	Apps
	apps map[string]workload.App
}

func (w wantedApps) App(name string) (workload.AppRecord, workload.App, error) {
	if app, ok := w.apps[name]; ok {
		return workload.AppRecord{}, app, nil
	}
	return workload.AppRecord{}, workload.App{}, store.ErrNotFound
}

// appList lists them.
type appList struct{ Work }

func (appList) Apps() []workload.AppStatus {
	return []workload.AppStatus{{Name: "shop"}, {Name: "zoo"}, {Name: "gone"}}
}

func TestChangeToASharedNetworkIsReported(t *testing.T) {
	on := func(name string, networks map[string]workload.Network) workload.App {
		service := workload.Service{Name: "web"}
		for network := range networks {
			service.Spec.Networks = append(service.Spec.Networks, workload.NetworkUse{Name: network})
		}
		return workload.App{Name: name, Services: []workload.Service{service}, Networks: networks}
	}
	had := wantedApps{apps: map[string]workload.App{
		"shop": on("shop", map[string]workload.Network{"front": {}, "back": {}}),
		"zoo":  on("zoo", map[string]workload.Network{"shop": {Name: "piccolo-shop-front", External: true}}),
	}}
	s := &Service{Options: Options{AppRecords: had, AppStatus: appList{}}}
	for _, test := range []struct {
		what     string
		networks map[string]workload.Network
		want     []string
	}{
		{"as before", map[string]workload.Network{"front": {Labels: map[string]string{"a": "b"}}, "back": {}}, nil},
		{"of its own", map[string]workload.Network{"front": {}, "back": {Internal: true}, "new": {}}, nil},
		{"joined", map[string]workload.Network{"front": {IPv6: true}, "back": {Internal: true}}, []string{"network piccolo-shop-front is not updated on nodes where app zoo also uses it"}},
	} {
		if got := s.joinedNetworks(on("shop", test.networks)); !slices.EqualFunc(got, test.want, strings.HasPrefix) {
			t.Errorf("%s: %q, want %q", test.what, got, test.want)
		}
	}
}
