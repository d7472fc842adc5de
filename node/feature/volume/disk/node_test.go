package disk

import (
	"reflect"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk/server"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestContestedPlanNeitherAddsNorDeletesDisks(t *testing.T) {
	plan := func(version, asking uint64, remove bool) []planned {
		return []planned{{Disk: server.Disk{Record: state.Record{ID: "a", Version: version, Asking: asking}, Remove: remove}}}
	}
	own := plan(5, 0, false)
	older := plan(3, 0, false)
	newer := plan(9, 0, false)
	question := plan(3, 2, false)
	removal := plan(0, 0, true)
	for name, c := range map[string]struct{ own, contested, want []planned }{
		"question":                    {own, question, question},
		"question about another disk": {nil, question, question},
		"verified record":             {own, newer, newer},
		"record from the backup":      {own, older, own},
		"unknown to the masters":      {own, nil, own},
		"removal":                     {own, removal, own},
		"new disk":                    {nil, newer, nil},
		"copy that a restart deletes": {removal, newer, removal},
	} {
		if got := mergeContestedPlan(c.own, c.contested); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got disks %+v, want %+v", name, got, c.want)
		}
	}
}
