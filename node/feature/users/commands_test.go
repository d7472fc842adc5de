package users

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

func TestWritableRulesDependOnRoleAndApps(t *testing.T) {
	onTwoNodes := workload.RuleStatus{App: "shop", Service: "web", Name: "exec"}
	all := []workload.RuleStatus{{App: "blog", Service: "web", Name: "update"}, {App: "shop", Name: "sync"}, onTwoNodes, onTwoNodes}
	for want, rights := range map[string]auth.Rights{
		"":                              {Role: auth.RoleViewer},
		"shop/web/exec":                 {Role: auth.RoleOperator, Apps: []string{"shop"}},
		"blog/web/update shop/web/exec": {Role: auth.RoleAdmin},
	} {
		if got := strings.Join(writableRules(auth.Holder("ci", rights), all), " "); got != want {
			t.Errorf("%+v: got %q, want %q", rights, got, want)
		}
	}
}
