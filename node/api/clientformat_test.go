package api

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestOlderClientRemovesNothing(t *testing.T) {
	plain := workload.App{Name: "shop", Services: []workload.Service{{Name: "db"}}}
	for key, set := range map[string]func(*workload.App){
		"copies":     func(a *workload.App) { a.Protections = map[string]workload.Protection{"data": {Copies: new(1)}} },
		"egress":     func(a *workload.App) { a.Services[0].Spec.Egress = []string{} },
		"rules":      func(a *workload.App) { a.Services[0].Rules = []workload.Rule{{}} },
		"disposable": func(a *workload.App) { a.Services[0].Disposable = []string{"/cache"} },
	} {
		stored := plain.Clone()
		set(&stored)
		s := &Service{Options: Options{AppRecords: wantedApps{apps: map[string]workload.App{"shop": stored}}}}
		old := WithClientFormat(t.Context(), map[string]int{"disposable": 5}[key])
		if s.keepsUnknown(old, plain) == nil {
			t.Errorf("an old client removed %s", key)
		}
		for who, err := range map[string]error{
			"a script that keeps it": s.keepsUnknown(old, stored),
			"a current client":       s.keepsUnknown(WithClientFormat(t.Context(), 6), plain),
			"an uploaded file":       s.keepsUnknown(t.Context(), plain),
		} {
			if err != nil {
				t.Errorf("%s: %s: error = %v, want none", key, who, err)
			}
		}
	}
}
