package api_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TestNoNullLists: on every side of the API an empty list is a list.
func TestNoNullLists(t *testing.T) {
	for name, v := range map[string]any{
		"node": topology.Node{Usage: &topology.Usage{}}, "nodes": []topology.Node(nil), "more nodes": []topology.Node{{}}, "container": workload.Container{},
		"topology": topology.ClusterTopology{}, "status": api.Status{}, "alerts": []workload.Alert(nil), "report": &workload.Report{Containers: []workload.Container{{}}},
		"map": map[string][]string{"a": nil}, "map of nodes": map[string]topology.Node{"a": {}},
	} {
		b, err := api.JSON(v)
		if err != nil || !json.Valid(b) || strings.Contains(string(b), "null") {
			t.Errorf("%s: JSON = %s, %v, want valid JSON without null", name, b, err)
		}
	}
	if b, err := api.JSON(nil); err != nil || string(b) != "null" {
		t.Errorf("JSON(nil) = %s, %v, want null", b, err)
	}
	// Types that write their own JSON, and bytes, are left alone.
	if b, err := api.JSON(struct {
		At  time.Time         `json:"at"`
		For topology.Duration `json:"for"`
		Raw json.RawMessage   `json:"raw"`
		Key []byte            `json:"key"`
	}{For: topology.Duration(time.Second), Raw: json.RawMessage(`{"a":null}`), Key: []byte{1}}); err != nil || string(b) != `{"at":"0001-01-01T00:00:00Z","for":"1s","raw":{"a":null},"key":"AQ=="}` {
		t.Errorf("JSON = %s, %v, want each value in its own encoding", b, err)
	}
}

// TestJSONOnlyReads: what an answer refers to is read by others meanwhile, and a write to a map would end the process.
func TestJSONOnlyReads(t *testing.T) {
	type leaf struct{ List []string }
	shared := struct {
		Map     map[string]leaf
		Slice   []leaf
		Pointer *leaf
	}{map[string]leaf{"a": {}}, []leaf{{}}, &leaf{}}
	if b, err := api.JSON(shared); err != nil || strings.Count(string(b), `"List":[]`) != 3 {
		t.Errorf("JSON = %s, %v, want three empty lists", b, err)
	}
	if shared.Map["a"].List != nil || shared.Slice[0].List != nil || shared.Pointer.List != nil {
		t.Errorf("it was written to: %#v, %#v", shared, shared.Pointer)
	}
}

// A client that reads an app and deploys it again must not turn "no restriction" into "deny all", or the reverse.
func TestJSONKeepsNilEgress(t *testing.T) {
	for _, egress := range [][]string{nil, {}} {
		spec := workload.ContainerSpec{Egress: egress}
		data, err := api.JSON(spec)
		var back workload.ContainerSpec
		if err != nil || json.Unmarshal(data, &back) != nil || back.Hash() != spec.Hash() {
			t.Errorf("egress %#v is encoded as %s (%v)", egress, data, err)
		}
	}
}
