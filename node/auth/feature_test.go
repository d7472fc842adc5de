package auth_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

func TestDeclaredActionRequiresItsMinimumRole(t *testing.T) {
	user := func(role auth.Role, apps ...string) auth.Principal {
		return auth.Holder("u", auth.Rights{Role: role, Apps: apps})
	}
	parentViewer := auth.Parent("u")
	parentViewer.Rights = &auth.Rights{Role: auth.RoleViewer}
	for _, tt := range []struct {
		who auth.Principal
		has string // least roles of the actions that it has
	}{
		{auth.Principal{}, ""},
		{auth.Principal{Kind: auth.KindNode, ID: "n", Role: topology.RoleMaster}, ""},
		{auth.Local("n", topology.RoleSub), ""},
		{user(auth.RoleMetrics), ""},
		{user(auth.RoleOperator, "other"), ""},
		{user(auth.RoleViewer), "viewer"},
		{parentViewer, "viewer"},
		{user(auth.RoleOperator, "shop"), "viewer operator"},
		{auth.Parent("u"), "viewer operator"},
		{user(auth.RoleAdmin), "viewer operator admin"},
		{auth.Local("n", topology.RoleMaster), "viewer operator admin"},
	} {
		var has []string
		for _, least := range []auth.Role{auth.RoleViewer, auth.RoleOperator, auth.RoleAdmin, auth.RoleMetrics, "", "root"} {
			if auth.Authorize(tt.who, auth.NewAction("notes:write", least), auth.OfApp("shop")) == nil {
				has = append(has, string(least))
			}
		}
		if got := strings.Join(has, " "); got != tt.has {
			t.Errorf("%s has the actions of %q, want %q", tt.who, got, tt.has)
		}
	}
}
