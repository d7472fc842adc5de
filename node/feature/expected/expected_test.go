package expected

import (
	"maps"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func TestExpectedBoardJoinsOnce(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	admin := c.As(auth.RoleAdmin)
	token, record, err := auth.NewJoinToken(auth.JoinOptions{ExpectedOnly: true, Fingerprint: c.CA.Fingerprint(), Now: c.Now()})
	c.Must(err)
	c.Must(c.Master.CreateToken(ctx, record))
	register := func(h topology.Hardware) (workload.Admission, error) {
		key, err := pki.CreateKey(t.TempDir())
		c.Must(err)
		csr, err := key.CSR()
		c.Must(err)
		return c.Master.Register(ctx, key.ID(), workload.Registration{
			NodeID: key.ID(), Name: "raspberrypi", IP: "127.0.0.2", GossipPort: 7946, Role: topology.RoleSub, Token: token.Reveal(), CSR: csr,
			Resources: topology.Resources{CPU: 4, Memory: 1024, Disk: 32}, Platform: topology.Platform{OS: "linux", Arch: "arm64"},
			Format: topology.Format, Hardware: h, Labels: map[string]string{"room": "any", "card": "7"},
		})
	}
	expect := func(f putFlags) error { _, err := runPut(ctx, admin, f); return err }

	pi := topology.Hardware{Serial: "100000003d1d1c2a", MACs: []string{"dc:a6:32:01:02:03"}}
	_, err = register(pi)
	c.WantError(err, api.KindDenied, "(serial number 100000003d1d1c2a, MAC dc:a6:32:01:02:03) is not expected")
	kitchen := putFlags{Name: "kitchen", Serial: pi.Serial, Site: new("farm"), Labels: map[string]string{"room": "kitchen"}}
	c.Must(expect(kitchen))
	c.Must(expect(kitchen))
	c.Must(expect(putFlags{Name: "barn", MAC: "dc:a6:32:01:02:04"}))
	c.WantError(expect(putFlags{Name: "twin", Serial: "3d1d1c2a"}), api.KindConflict, "piccolo node expect rm kitchen")
	c.WantError(expect(putFlags{Name: "nameless"}), api.KindInvalid, "either --serial or --mac")

	a, err := register(pi)
	c.Must(err)
	n, err := api.GetNode.Call(ctx, admin, "kitchen")
	if want := map[string]string{"room": "kitchen", "card": "7", topology.SiteLabel: "farm"}; a.Name != "kitchen" || !maps.Equal(n.Labels, want) {
		t.Errorf("admitted as %s: %+v, %v", a.Name, n, err)
	}
	_, err = register(pi)
	c.WantError(err, api.KindDenied, "already joined as kitchen")
	c.WantError(expect(kitchen), api.KindConflict, "kitchen is already a node")
	if barn, err := register(topology.Hardware{MACs: []string{"dc:a6:32:01:02:04"}}); barn.Name != "barn" {
		t.Errorf("by MAC: admitted as %q, %v", barn.Name, err)
	}
	if list, err := List.Call(ctx, admin, op.None{}); len(list) != 2 || list[1].NodeID != a.NodeID {
		t.Errorf("list: %+v, %v", list, err)
	}

	c.Must(expect(putFlags{Name: "roof", Serial: "77aa77aa"}))
	_, err = Remove.Call(ctx, admin, "roof")
	c.Must(err)
	_, err = register(topology.Hardware{Serial: "77aa77aa"})
	c.WantError(err, api.KindDenied, "is not expected")
}

func TestExpectedBoardsAreAuthorizedAndAudited(t *testing.T) {
	t.Parallel()
	c, ctx := featuretest.Start(t, Serve), t.Context()
	barn := api.ExpectRequest{Name: "barn", Serial: "3d1d1c2a"}
	_, err := Put.Call(ctx, c.As(auth.RoleOperator), barn)
	c.WantError(err, api.KindDenied, "tokens:write")
	_, err = Put.Call(ctx, c.As(auth.RoleAdmin), barn)
	c.Must(err)
	_, err = Remove.Call(ctx, c.As(auth.RoleAdmin), "roof")
	c.WantError(err, api.KindNotFound, `expected board "roof" not found`)
	_, err = List.Call(ctx, c.Sub(), op.None{})
	c.WantError(err, api.KindUnavailable, "this node is a sub and cannot list tokens")
	c.WantAudit(
		"operator tokens:write expect board barn 3d1d1c2a: denied",
		"admin tokens:write expect board barn 3d1d1c2a: ok",
		"admin tokens:write remove expected board roof: not-found",
	)
}
