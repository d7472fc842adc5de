package workload

import (
	"encoding/json"
	"strings"
	"testing"
)

func behindLogin(address, headers string) WebAccess {
	return WebAccess{Port: 80, ForwardAuth: ForwardAuth{Address: address, Headers: headers}}
}

func TestVersionOneReadsALoginServiceAsAPasswordThatCannotExist(t *testing.T) {
	access := behindLogin("http://auth.sso", "Remote-User")
	text, _ := json.Marshal(Web{Access: access})
	var old struct {
		Access struct {
			Port      int    `json:"port"`
			BasicAuth string `json:"basic_auth"`
		} `json:"access"`
	}
	if err := json.Unmarshal(text, &old); err != nil || old.Access.BasicAuth == "" || ValidateFileName(old.Access.BasicAuth) == nil {
		t.Errorf("version 1.0 reads %s as %+v, %v", text, old, err)
	}
	var again, returned Web
	if err := json.Unmarshal(text, &again); err != nil || again.Access != access {
		t.Errorf("got %+v, %v; want %+v", again.Access, err, access)
	}
	text, _ = json.Marshal(old)
	if err := json.Unmarshal(text, &returned); err != nil || !returned.Access.NeedsLogin() {
		t.Errorf("after a pass through version 1.0: %+v, %v; want a closed website", returned, err)
	}
	strict := json.NewDecoder(strings.NewReader(`{"access": {"newer": 1}}`))
	strict.DisallowUnknownFields()
	if strict.Decode(new(Web)) == nil {
		t.Error("a strict decoder has dropped an unknown restriction")
	}
}

func TestRollbackKeepsALogin(t *testing.T) {
	password := WebAccess{Port: 80, BasicAuth: "users"}
	sso, own := behindLogin("http://auth.sso", "A"), behindLogin("http://new", "")
	for name, c := range map[string]struct {
		good, failed, want WebAccess
		// byHand and automatic are what the two kinds of rollback report as lost.
		byHand, automatic string
	}{
		"added":                          {WebAccess{}, sso, sso, "no longer requires a login", ""},
		"removed":                        {sso, WebAccess{}, sso, "", ""},
		"replaces passwords":             {password, sso, sso, "accepts its earlier passwords again; no longer gets A from a login service", ""},
		"replaced by passwords":          {sso, password, sso, "uses its earlier login service again", "uses its earlier login service again"},
		"other headers":                  {sso, behindLogin("http://auth.sso", "B"), behindLogin("http://auth.sso", "B,A"), "no longer gets B from a login service", ""},
		"added with its service":         {WebAccess{}, own, own, "no longer requires a login", ""},
		"its service replaces passwords": {password, own, password, "accepts its earlier passwords again", "accepts its earlier passwords again"},
	} {
		app := func(revision int, access WebAccess) App {
			return App{Name: "wiki", Revision: revision, Services: []Service{{Name: "web", Web: &Web{Host: "w", Access: access}}}}
		}
		good, failed := app(1, c.good), app(2, c.failed)
		if !good.Services[0].Web.Restricted() {
			good.Services[0].Web.Port = 80
		}
		lost := func(to App) string {
			return strings.ReplaceAll(strings.Join(failed.LostRestrictions(to), "; "), "website w ", "")
		}
		got, _ := good.WithRestrictionsOf(failed)
		if access := got.Services[0].Web.Access; access != c.want || lost(got) != c.automatic || lost(good) != c.byHand {
			t.Errorf("%s: got %+v, which loses %q, or %q by hand; want %+v", name, access, lost(got), lost(good), c)
		}
		if _, changed := got.WithRestrictionsOf(failed); changed {
			t.Errorf("%s: the rollback's target never settles", name)
		}
	}
}
