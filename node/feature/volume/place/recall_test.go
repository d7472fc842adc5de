package place

import (
	"encoding/json"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestNotesOutlastOlderPlans(t *testing.T) {
	const key = "piccolo-shop-db"
	at := func(node string, revision, recalled int64) notes {
		return notes{key: {Location{Key: key, Node: node, Recalled: recalled}, revision}}
	}
	db := []workload.Instance{{App: "shop", Spec: workload.ContainerSpec{Mounts: []workload.Mount{{Type: workload.MountVolume, Source: "db"}}}}}
	for name, c := range map[string]struct {
		had, planned notes
		instances    []workload.Instance
		want         int64
	}{
		"moved":                         {at("self", 5, 0), at("other", 6, 0), db, 6},
		"deleted":                       {at("self", 5, 0), nil, nil, 0},
		"old copy deleted here":         {at("other", 5, 0), nil, db, 0},
		"old copy deleted elsewhere":    {at("self", 5, 0), nil, db, 5},
		"backup from before any move":   {at("other", 50, 0), nil, db, 50},
		"backup from before this move":  {at("other", 50, 0), at("self", 5, 0), db, 50},
		"an earlier move was recalled":  {at("other", 50, 0), at("self", 101, 40), db, 50},
		"this move was recalled":        {at("other", 50, 0), at("other", 101, 50), nil, 101},
		"moved by the restored masters": {at("other", 50, 0), at("self", 101, 0), db, 101},
		"deleted after it was recalled": {at("other", 101, 50), nil, nil, 0},
	} {
		p := workload.Plan{Node: "self", Instances: c.instances, Features: map[string]json.RawMessage{}}
		if c.planned != nil {
			p.Features[notesName], _ = json.Marshal(c.planned)
		}
		if got := c.had.afterPlan(p, workload.Gaps("").With(10, 100))[key]; got.Revision != c.want {
			t.Errorf("%s: got %+v, want revision %d", name, got, c.want)
		}
	}
}
