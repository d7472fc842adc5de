package disk

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestVolumeNameFollowsTheComposeFile(t *testing.T) {
	v := Volume{Key: "piccolo-shop-data", Name: "data", Dir: "data-k3v9xq"}
	for want, data := range map[string]workload.Data{
		"db":          {Key: v.Key, Name: "db"},
		"data-k3v9xq": {Key: "other", Name: "data"},
		"data":        {Key: "other", Name: "other"},
	} {
		if got := v.nameIn([]workload.Data{data}); got != want {
			t.Errorf("beside %+v, the name is %q, want %q", data, got, want)
		}
	}
}
