package cli

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
)

const sharedEnv = "# of the vault\nVAULT=hidden-vault\nTZ=UTC\nTOKEN=hidden-token\n"

func (c *projectCluster) keptForAdmin() deploy.KeptProject {
	c.t.Helper()
	kept, err := deploy.GetProject.Call(c.t.Context(), c.As(auth.RoleAdmin), api.AppConfigQuery{App: "home"})
	c.Must(err)
	return kept
}

func (c *projectCluster) wantNothingHidden(when string, kept any) {
	c.t.Helper()
	if text, _ := json.Marshal(kept); strings.Contains(string(text), "hidden") {
		c.t.Errorf("%s: got %s, want no unused variable", when, text)
	}
}

// asRelease10 returns the running app with a project that has an unused variable.
func (c *projectCluster) asRelease10() workload.App {
	kept := c.keptForAdmin()
	app := kept.Spec.WithoutAssigned()
	app.Project = kept.Project
	for i, f := range app.Project.Files {
		if f.Path == ".env" {
			app.Project.Files[i].Text = "TZ=UTC\nVAULT=hidden-vault\n"
		}
	}
	return app
}

func TestUnusedVariablesReachTheClusterInNoWay(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save(".env", sharedEnv)
	c.first.deploy("unchanged")
	c.wantNothingHidden("after a deploy", c.keptForAdmin())

	c.edit("", map[string]string{".env": "# why\nTZ=UTC\nNEW=hidden\n"}, 200, "so it drops NEW, the comments")
	c.wantNothingHidden("after an edit", c.keptForAdmin())

	request := api.DeployRequest{Name: "home", App: c.asRelease10()}
	_, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), request)
	c.Must(err)
	c.wantNothingHidden("after a deploy by an older client", c.keptForAdmin())
}

func TestUnusedVariablesOfRelease10AreForAdministrators(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("compose.yaml", "name: home\nservices: {web: {image: localhost/web:1, environment: [TZ]}}")
	c.first.deploy("revision 2")
	old := c.asRelease10()
	operator := auth.Holder("ci", auth.Rights{Role: auth.RoleOperator, Apps: []string{"home"}})
	c.url = c.listen(func(o *rest.HandlerOptions) {
		o.Authenticate = func(context.Context, string) (auth.Principal, error) { return operator, nil }
	})
	for _, use := range []string{"environment: {TZ: '${VAULT}'}", "environment: [VAULT]", "env_file: .env"} {
		_, _, err := c.Master.Apps().PutApp(t.Context(), old.Clone(), apps.Change{By: "admin"})
		c.Must(err)
		if got := c.keptForAdmin().Project.File(".env").Text; !strings.Contains(got, "hidden-vault") {
			t.Fatalf("an administrator gets %q, want the unused variable", got)
		}
		c.wantNothingHidden("for an operator", c.kept())

		c.edit("", map[string]string{"compose.yaml": "services: {web: {image: localhost/web:1, " + use + "}}"}, 200, "")
		c.wantNothingHidden("after an operator's "+use, c.keptForAdmin())
	}
}

func TestUpdateKeepsTheOtherLinesOfEnv(t *testing.T) {
	c := startProjectCluster(t)
	first := c.first
	first.save(".env", sharedEnv)
	update := "app fetch home " + first.path + " --update"
	first.expect(update, 0, "has the files of app home", "")

	uses := func(variables string) string {
		return strings.Replace(keptCompose, "{TZ: $TZ}", "{TZ: $TZ, "+variables+"}", 1)
	}
	c.edit("", map[string]string{".env": "TZ=Europe/Rome\nLANG=it\n", "compose.yaml": uses("LANG: $LANG")}, 200, "")
	first.expect(update, 0, ".env: updated", "")
	merged := strings.Replace(sharedEnv, "TZ=UTC", "TZ=Europe/Rome", 1) + "LANG=it\n"
	first.wantFile(".env", merged)
	first.deploy("unchanged")

	c.edit("", map[string]string{".env": "TZ=Europe/Rome\n"}, 200, "")
	first.expect(update, 0, ".env: differs", "")
	first.wantFile(".env", merged)
	first.expect("deploy -d --yes "+first.path, 0, "revision 4", "undoes the change to .env")

	c.edit("", map[string]string{".env": "TZ=Europe/Rome\nVAULT=own\n", "compose.yaml": uses("V: $VAULT")}, 200, "")
	first.expect(update, 0, ".env: changed here and in the cluster", "")
	first.wantFile(".env", merged)
}

func TestUpdateKeepsTheOtherLinesWhenEnvBecomesAnEnvFile(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save(".env", sharedEnv)
	file := strings.Replace(keptCompose, "env_file: web.env", "env_file: .env", 1)
	c.edit("", map[string]string{".env": "TZ=Europe/Rome\n", "compose.yaml": file}, 200, "")
	c.first.expect("app fetch home "+c.first.path+" --update", 0, ".env: differs", "")
	c.first.wantFile(".env", strings.Replace(sharedEnv, "TZ=UTC", "TZ=Europe/Rome", 1))
}

// Release 1.0 overwrites a local file only if the cluster's has a newer version than the last deploy from there.
func TestClientOfRelease10SeesNoChangeOfEnv(t *testing.T) {
	c := startProjectCluster(t)
	r, err := http.NewRequestWithContext(t.Context(), "GET", c.url+"/api/v1/apps/home/project", nil)
	c.Must(err)
	r.Header.Set("Authorization", "Bearer "+c.Token.Reveal())
	r.Header.Set(api.FormatHeader, "5")
	config := c.ClientTLS(nil)
	config.NextProtos = nil // HTTP/1.1
	response, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(r)
	c.Must(err)
	defer response.Body.Close()
	var kept deploy.KeptProject
	c.Must(json.NewDecoder(response.Body).Decode(&kept))
	got := []bool{kept.Project.File(".env").Changed.Version > 0, kept.Project.File("web.env").Changed.Version > 0}
	if !slices.Equal(got, []bool{false, true}) {
		t.Errorf(".env and web.env have a version: %v, want only web.env", got)
	}
}
