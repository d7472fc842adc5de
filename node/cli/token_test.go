package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/topology"
)

func TestRevokingAnAdministratorListsWhatItCreated(t *testing.T) {
	t.Parallel()
	for create, revoke := range map[string]string{
		"token create --admin --user eva": "token rm --admin",
		"key create eva --role admin":     "key rm",
	} {
		b, c := benchWith(t, users.Serve)
		b.expect("user add anna --role viewer", 0, "", "")
		b.expect("key create anna", 0, "", "")
		b.expect(create, 0, "", "")
		ctx := api.WithOrigin(t.Context(), "192.0.2.7")
		laptop, err := c.Master.Authenticate(ctx, strings.TrimSpace(b.out.String()))
		c.Must(err)
		b.expect(strings.Replace(revoke, "rm", "ls", 1), 0, "192.0.2.7", "")

		router := c.Service.Router
		operator := auth.Rights{Role: auth.RoleOperator}
		key, err := api.CreateKey.Run(ctx, router, laptop, api.KeyRequest{Name: "ci", Rights: &operator})
		c.Must(err)
		join, err := api.CreateToken.Run(ctx, router, laptop, api.TokenRequest{Role: topology.RoleMaster})
		c.Must(err)
		_, err = api.AddUser.Run(ctx, router, laptop, api.UserRequest{Name: "ben", Rights: operator})
		c.Must(err)
		patch := api.UserPatch{Password: new("a long password")}
		_, err = api.PatchUser.Run(ctx, router, laptop, api.UserChange{Name: "anna", Patch: patch})
		c.Must(err)
		for _, list := range []string{"key ls", "token ls", "user ls"} {
			b.expect(list, 0, "eva ("+laptop.TokenID+") on 192.0.2.7", "")
		}

		b.expect(revoke+" "+laptop.TokenID, 0, "removed", "")
		want := "Warning: what " + laptop.TokenID + " has created is not revoked. To revoke it, run:\n" +
			"  piccolo key rm " + key.ID + "    # key of operator ci\n" +
			"  piccolo user passwd anna     # password of viewer anna\n" +
			"  piccolo user rm ben          # operator ben\n" +
			"  piccolo token rm " + join.ID + "  # join token for a master\n"
		got, _, _ := strings.Cut(b.err.String(), "Warning: "+laptop.TokenID+" may") // the first join token has no creator
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", revoke, diff)
		}
	}
}

func TestLimitedKeyNamesAServiceWithoutItsApp(t *testing.T) {
	t.Parallel()
	b, c := benchWith(t, users.Serve)
	server, _, _ := c.Serve()
	file := b.write("shop/compose.yaml", `services: {web: {image: "localhost/a:1", scale: 0}}`)
	b.expect("deploy -d -f "+file, 0, "", "")
	b.expect("key create ci --role operator --app shop", 0, "", "")
	b.expect(fmt.Sprintf("login https://%s --token %s", server.Addr(), &b.out), 0, "", "")
	b.expect("logs web", 3, "", "shop/web: no containers")
	b.expect("stop web", 0, "app shop", "")
	b.expect("logs blog", 6, "", "only for shop")
}
