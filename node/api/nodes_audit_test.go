package api

import (
	"reflect"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestNodeChangesAreAuditedInWords(t *testing.T) {
	labels := map[string]*string{"site": new("barn"), "gpu": nil}
	for want, patch := range map[string]NodePatch{
		"drain node":                       {Status: new(topology.StatusMaintenance)},
		"resume node, rename node to roof": {Status: new(topology.StatusReady), Name: new("roof")},
		"approve node":                     {Status: new(topology.StatusInitializing)},
		"remove node label gpu, set node label site=barn": {Labels: labels},
	} {
		if got := patch.operation(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestEveryFieldOfANodeChangeIsAudited(t *testing.T) {
	for field := range reflect.TypeFor[NodePatch]().Fields() {
		var patch NodePatch
		if field.Type.Kind() == reflect.Pointer {
			reflect.ValueOf(&patch).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
			if patch.operation() == (NodePatch{}).operation() {
				t.Errorf("the audit log omits %s", field.Name)
			}
		}
	}
}
