package kit

import (
	"slices"
	"testing"

	"piccolo.io/piccolo/topology"
)

func TestContextDropsARemovedMaster(t *testing.T) {
	master := func(id, name, ip string) topology.Node {
		return topology.Node{ID: id, Name: name, IP: ip, APIPort: 7443, Role: topology.RoleMaster}
	}
	const first, second, third = "https://10.0.0.1:7443", "https://10.0.0.2:7443", "https://10.0.0.3:7443"
	dead, other := master("dead", "pi1", "10.0.0.1"), master("other", "pi2", "10.0.0.2")
	elsewhere, inPlace := master("new", "pi1", "10.0.0.3"), master("new", "pi1", "10.0.0.1")
	for name, test := range map[string]struct {
		server string
		nodes  []topology.Node
		want   []string // the server, and then the other masters
	}{
		"replaced":            {first, []topology.Node{other, elsewhere}, []string{second, third}},
		"replaced in place":   {first, []topology.Node{other, inPlace}, []string{first, second}},
		"still being removed": {first, []topology.Node{dead, other}, []string{second}},
		"known by its name":   {"https://pi1.local:7443", []topology.Node{other, elsewhere}, []string{second, third}},
		"not the server":      {second, []topology.Node{other, elsewhere}, []string{second, third}},
		"behind a tunnel":     {"https://localhost:1", []topology.Node{other}, []string{"https://localhost:1", second}},
	} {
		s := SavedContext{Server: test.server}.withMasters(test.nodes, []topology.Node{dead})
		if got := append([]string{s.Server}, s.Masters...); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
