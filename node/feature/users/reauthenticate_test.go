package users

import (
	"errors"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/featuretest"
)

func TestReauthenticateNoticesRevocations(t *testing.T) {
	t.Parallel()
	var h *feature.Host
	c := featuretest.Start(t, Serve, func(host *feature.Host) { h = host })
	ctx, admin, rights := t.Context(), c.As(auth.RoleAdmin), auth.Rights{Role: auth.RoleOperator, Apps: []string{"shop"}}
	key, err := api.CreateKey.Call(ctx, admin, api.KeyRequest{Name: "ci", Rights: &rights})
	c.Must(err)
	_, err = api.AddUser.Call(ctx, admin, api.UserRequest{Name: "anna", Rights: rights})
	c.Must(err)
	holderOf := func(bearer string) auth.Principal {
		p, err := c.Master.Authenticate(ctx, bearer)
		c.Must(err)
		return p
	}
	principals := []auth.Principal{holderOf(c.Token.Reveal()), holderOf(key.Token), auth.Holder("anna", rights)}
	for _, p := range principals {
		if now, err := h.Reauthenticate(ctx, p); err != nil || now.Kind != p.Kind || now.Sees("blog") != p.Sees("blog") {
			t.Errorf("%s: got %+v and %v, want the same rights", p, now, err)
		}
	}

	c.RevokeToken()
	_, err = api.RemoveKey.Call(ctx, admin, key.ID)
	c.Must(err)
	_, err = api.RemoveUser.Call(ctx, admin, "anna")
	c.Must(err)
	for _, p := range principals {
		if _, err := h.Reauthenticate(ctx, p); !errors.Is(err, auth.ErrUnauthenticated) {
			t.Errorf("%s after the revocation: got %v, want ErrUnauthenticated", p, err)
		}
	}
}
