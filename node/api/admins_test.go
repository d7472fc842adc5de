package api_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

func TestAdminTokensAreValidatedAndAudited(t *testing.T) {
	t.Parallel()
	f := start(t)
	for name, try := range map[string]struct {
		request api.AdminTokenRequest
		hint    string // empty: it is made
	}{
		"default":          {api.AdminTokenRequest{}, ""},
		"named":            {api.AdminTokenRequest{User: "anna", TTL: topology.Duration(time.Hour), Description: "laptop"}, ""},
		"strange name":     {api.AdminTokenRequest{User: "an na"}, "user"},
		"too short":        {api.AdminTokenRequest{TTL: topology.Duration(time.Second)}, "between 1m and 8760h"},
		"negative":         {api.AdminTokenRequest{TTL: -1}, "invalid ttl -1ns"},
		"long description": {api.AdminTokenRequest{Description: strings.Repeat("x", 201)}, "201 bytes"},
	} {
		f.forget()
		s := f.Service
		got, err := api.CreateAdminToken.Run(t.Context(), s.Router, auth.Local(f.Main.ID, topology.RoleMaster), try.request)
		if try.hint != "" {
			if kindOf(err) != api.KindInvalid || !strings.Contains(err.Error(), try.hint) || f.wrote {
				t.Errorf("%s: error = %v, wrote = %t, want an invalid request with %q and no write", name, err, f.wrote, try.hint)
			}
			continue
		}
		token, parseErr := auth.ParseAPIToken(got.Token)
		if err != nil || parseErr != nil || token.ID != got.ID {
			t.Errorf("%s: created %+v (error %v, parse error %v), want a valid token with the same ID", name, got, err, parseErr)
			continue
		}
		want := auth.Principal{Kind: auth.KindAdmin, ID: got.User, TokenID: got.ID}
		if p, err := f.Master.Authenticate(t.Context(), got.Token); err != nil || p != want || got.ExpiresAt.IsZero() != (try.request.TTL == 0) {
			t.Errorf("%s: it is of %v: %v", name, p, err)
		}
		if list, err := api.ListAdminTokens.Run(t.Context(), s.Router, admin, op.None{}); err != nil || !slices.ContainsFunc(list, func(a api.AdminToken) bool { return cmp.Equal(a, got.AdminToken) }) {
			t.Errorf("%s: listed is %v, %v", name, list, err)
		}
		if len(f.audit) != 1 || f.audit[0].Action != "admins:write" || f.audit[0].Outcome != "ok" || strings.Contains(f.audit[0].Resource, "pica") {
			t.Errorf("%s: audited is %v", name, f.audit)
		}
	}
}

// TestOnlyRootCreatesAdministrators also checks that the refusal says who may.
func TestOnlyRootCreatesAdministrators(t *testing.T) {
	t.Parallel()
	f := start(t)
	s := f.Service
	_, err := api.CreateAdminToken.Run(t.Context(), s.Router, admin, api.AdminTokenRequest{})
	for _, err := range []error{err, err1(api.DeleteAdminToken.Run(t.Context(), s.Router, admin, "x"))} {
		const want = "permission denied: only root on a master may create or revoke admin tokens (run the command as root on a master)"
		if kindOf(err) != api.KindDenied || err.Error() != want {
			t.Errorf("error = %v, want the denial %q", err, want)
		}
	}
}
