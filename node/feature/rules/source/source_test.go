package source

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/editor"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/rules/action"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/apps"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "read-upload" {
		if deploy.Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// repository is a cluster and the server of its source.
type repository struct {
	*featuretest.Cluster
	t       *testing.T
	table   action.Table
	source  workload.Source
	content atomic.Pointer[[]byte]
}

func start(t *testing.T) *repository {
	if testing.Short() {
		t.Skip("starts a parser process for each commit")
	}
	r := &repository{t: t, table: action.Table{Do: map[workload.RuleAction]action.Func{}}}
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		switch req.URL.EscapedPath() {
		case "/ops.tar", "/api/v4/projects/team%2Fops/repository/archive.tar.gz":
			_, _ = w.Write(*r.content.Load())
		case "/team/ops":
			_, _ = w.Write([]byte("<html>"))
		case "/api/v1/repos/team/private/archive/HEAD.tar.gz":
			w.WriteHeader(http.StatusUnauthorized)
		case "/busy.tar":
			w.Header().Set("Retry-After", "3600")
			w.WriteHeader(http.StatusTooManyRequests)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	t.Cleanup(server.Close)
	r.source = workload.Source{URL: server.URL + "/ops.tar?token=hidden", Path: "shop/", Secret: "token"}
	r.Cluster = featuretest.Start(t, func(h *feature.Host) {
		self, _ := os.Executable()
		h.Uploads = deploy.NewReader([]string{self, "read-upload"}, t.TempDir())
		volume.Serve(h)
		editor.Serve(h)
		serve(h, &r.table, server.Client().Transport)
	})
	for _, name := range []string{"token", "granted", "other"} {
		_, _, err := r.Master.Apps().PutFile(t.Context(), workload.KindSecret, name, []byte("x"), "test")
		r.Must(err)
	}
	return r
}

// commit publishes a service with the given keys, and a configuration file.
func (r *repository) commit(keys, conf string) {
	file := "services: {web: {image: 'localhost/web:1', " + keys + "}}\n" +
		"secrets: {token: {external: true}, granted: {external: true}, other: {external: true}, shared: {name: other, file: conf/a}}"
	content := tarOf(r.t, "ops/shop/compose.yaml", file, "ops/shop/conf/a", conf)
	r.content.Store(&content)
}

func (r *repository) follow(role auth.Role) (api.Deployment, error) {
	return Follow.Call(r.t.Context(), r.As(role), Request{App: "shop", Source: r.source})
}

// sync runs the rule, and checks its message or error and the app's revision.
func (r *repository) sync(want string, revision int) {
	r.t.Helper()
	got, err := r.table.Do[doSync](r.t.Context(), action.Call{App: workload.App{Name: "shop"}, By: "rule shop/sync"})
	if err != nil {
		got = err.Error()
	}
	if record, _, _ := r.Master.Apps().Rollout("shop"); !strings.Contains(got, want) || want == "" && got != "" || record.Revision != revision {
		r.t.Errorf("got %q and revision %d, want %q and revision %d", got, record.Revision, want, revision)
	}
}

func TestSyncDeploysOnlyValidCommits(t *testing.T) {
	r, ctx := start(t), t.Context()
	const keys = "secrets: [granted], volumes: ['./conf/a:/a:ro']"
	r.commit(keys, "1")
	_, err := r.follow(auth.RoleOperator)
	r.WantError(err, api.KindDenied, "only administrators")
	d, err := r.follow(auth.RoleAdmin)
	if r.Must(err); !strings.Contains(fmt.Sprint(d.Notes), "secret granted") {
		t.Errorf("the notes do not name the granted secret: %q", d.Notes)
	}
	if rules := r.table.Builtins[0](); len(rules) != 1 || strings.Contains(rules[0].Trigger, "hidden") {
		t.Errorf("got the rules %+v", rules)
	}
	r.sync("", 1)
	r.commit(keys, "2")
	r.sync("revision 2: commit 0123456789ab", 2)
	_, err = api.RollBackApp.Call(ctx, r.As(auth.RoleOperator), api.RollbackRequest{App: "shop", Revision: 1})
	r.Must(err)
	r.sync("", 3)
	_, err = Follow.Call(ctx, r.As(auth.RoleAdmin), Request{App: "shop", Source: r.source, Undo: true})
	r.Must(err)

	for keys, want := range map[string]string{
		"privileged: true":                "host access",
		"secrets: [other]":                "secret other was not deployed with",
		"secrets: [token]":                "the secret of its source",
		"secrets: [shared]":               "custom name",
		"volumes: ['./d:/d', './d/e:/e']": "host access",
		"volumes: ['../lib:/lib']":        "would be empty",
		"ports: [":                        "compose.yaml",
	} {
		r.commit(keys, "3")
		r.sync(want, 4)
	}

	r.commit(keys, "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 9\n")
	r.sync("stored in Git LFS", 4)

	configs := len(r.Master.Apps().Files(workload.KindConfig))
	r.commit("secrets: [other], volumes: ['./conf/a:/a:ro']", "refused")
	r.sync("secret other was not deployed with", 4)
	if got := len(r.Master.Apps().Files(workload.KindConfig)); got != configs {
		t.Errorf("got %d configs after a refused commit, want %d", got, configs)
	}

	r.commit(keys, "4")
	_, err = api.StopApp.Call(ctx, r.As(auth.RoleOperator), api.StopRequest{App: "shop"})
	r.Must(err)
	r.sync("", 4)
	_, err = api.StartApp.Call(ctx, r.As(auth.RoleOperator), api.StartRequest{App: "shop"})
	r.Must(err)
	_, err = api.StopApp.Call(ctx, r.As(auth.RoleOperator), api.StopRequest{App: "shop", Services: []string{"web"}})
	r.Must(err)
	r.sync("revision 5", 5)
	if record, _, _ := r.Master.Apps().Rollout("shop"); !record.Stops("web") {
		t.Error("a commit started a stopped service")
	}

	_, err = api.PutSecret.Call(ctx, r.As(auth.RoleOperator), api.FileRequest{Name: "token", File: api.FileContent{Content: []byte("y")}})
	r.WantError(err, api.KindDenied, "used by (sources)")
	_, err = api.RemoveApp.Call(ctx, r.As(auth.RoleOperator), "shop")
	r.WantError(err, api.KindDenied, "from Git")
	same := api.DeployRequest{Name: "shop", App: r.Master.Apps().Standing()[0]}
	_, err = api.DeployApp.Call(ctx, r.As(auth.RoleOperator), same)
	r.WantError(err, api.KindDenied, "from Git")
	d, err = api.DeployApp.Call(ctx, r.As(auth.RoleAdmin), same)
	if r.Must(err); !strings.Contains(fmt.Sprint(d.Notes), "no longer") || len(r.table.Builtins[0]()) > 0 {
		t.Errorf("a deploy from a file did not end the following: %q", d.Notes)
	}
}

func TestHostAccessNeedsTrust(t *testing.T) {
	r := start(t)
	r.commit("privileged: true", "")
	_, err := r.follow(auth.RoleAdmin)
	if r.WantError(err, api.KindInvalid, "--trusted"); len(r.Master.Apps().Standing()) > 0 {
		t.Error("the app was deployed")
	}
	r.source.Trusted = true
	_, err = r.follow(auth.RoleAdmin)
	r.Must(err)
	r.commit("privileged: true, secrets: [other]", "")
	r.sync("revision 2", 2)
}

func TestInvalidSourceIsRefused(t *testing.T) {
	for _, from := range []workload.Source{
		{URL: "http://example.org/a.tar"}, {URL: "https://me:token@example.org/a.tar"}, {URL: "https:///a.tar"},
		{URL: "https://example.org/a.tar", Path: "../a"}, {URL: "https://example.org/a.tar", Every: minEvery - 1},
	} {
		if _, err := normalized(from); err == nil {
			t.Errorf("accepted %+v", from)
		}
	}
}

func TestProjectDirectoriesNeedNoTrust(t *testing.T) {
	r := start(t)
	const writable, readOnly = "volumes: ['./conf:/conf', './data:/data']", "volumes: ['./conf:/conf:ro', './data:/data']"
	r.commit(writable, "1")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	r.sync("", 1)
	r.commit("user: www, "+writable, "1")
	r.sync("revision 2", 2)
	r.commit(readOnly, "2")
	r.sync("revision 3", 3)
	r.sync("", 3)
	r.commit(readOnly, "3")
	r.sync("revision 4", 4)
}

func TestEditOfAWritablePathNeedsExec(t *testing.T) {
	r := start(t)
	const unplaced = "deploy: {placement: {constraints: [node.labels.none==1]}}, volumes: ['./conf:/conf']"
	r.commit(unplaced, "1")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	r.commit(unplaced, "2")
	r.sync("requires the right to exec", 1)
	r.sync("run `piccolo deploy --from` with --exec", 1)
	r.source.Exec = true
	_, err = r.follow(auth.RoleAdmin)
	r.Must(err)
	r.sync("", 2)
	r.commit(unplaced, "3")
	r.sync("revision 3", 3)
}

func TestPullKeepsSource(t *testing.T) {
	r := start(t)
	r.commit("", "")
	_, err := Follow.Call(t.Context(), r.As(auth.RoleAdmin), Request{App: "shop", Source: r.source, Pull: true})
	r.Must(err)
	r.sync("", 1)
	app, err := api.GetApp.Call(t.Context(), r.As(auth.RoleAdmin), "shop")
	if r.Must(err); !strings.HasSuffix(app.Source, "/ops.tar") || app.Spec.Services[0].Spec.PullPolicy != workload.PullAlways {
		t.Errorf("got %+v", app)
	}
}

func TestCommitKeepsItsProject(t *testing.T) {
	r := start(t)
	r.commit("user: www", "a secret")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	project, err := r.Master.Apps().Project(t.Context(), r.Master.Apps().Revisions("shop")[0])
	if project == nil || len(project.Texts()) != 1 || !strings.Contains(project.File("compose.yaml").Text, "user: www") {
		t.Errorf("got the project %+v (%v), want only the text of the Compose file", project, err)
	}
}

func TestFetchedProjectDoesNotUndoRollback(t *testing.T) {
	r := start(t)
	commit := func(conf string) {
		content := tarOf(t,
			"ops/shop/compose.yaml", "services: {web: {image: 'localhost/web:1', volumes: ['./conf:/conf:ro']}}",
			"ops/shop/"+compose.FetchedFile, `{"name": "shop", "main": "compose.yaml"}`,
			"ops/shop/conf/a", conf)
		r.content.Store(&content)
	}
	commit("1")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	commit("2")
	r.sync("revision 2", 2)
	r.sync("", 2)
	_, err = api.RollBackApp.Call(t.Context(), r.As(auth.RoleOperator), api.RollbackRequest{App: "shop", Revision: 1})
	r.Must(err)
	r.sync("", 3)
	commit("3")
	r.sync("revision 4", 4)
}

func TestCommitNeedsConsentToUndoARollbackOrAScale(t *testing.T) {
	r, ctx := start(t), t.Context()
	operator := r.As(auth.RoleOperator)
	commit := func(keys ...string) {
		file := "services:\n  web:\n    image: localhost/web:1\n    " + strings.Join(keys, "\n    ")
		content := tarOf(t, "ops/shop/compose.yaml", file)
		r.content.Store(&content)
	}
	commit("user: one")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	commit("user: broken")
	r.sync("revision 2", 2)
	_, err = api.RollBackApp.Call(ctx, operator, api.RollbackRequest{App: "shop", Revision: 1})
	r.Must(err)

	commit("user: broken", "hostname: unrelated")
	r.sync("undoes the rollback to 1", 3)
	_, err = r.follow(auth.RoleAdmin)
	r.WantError(err, api.KindConflict, "undoes the rollback to 1")
	d, err := Follow.Call(ctx, r.As(auth.RoleAdmin), Request{App: "shop", Source: r.source, Undo: true})
	if r.Must(err); d.Revision != 4 || !strings.Contains(fmt.Sprint(d.Notes), "undoes the rollback to 1") {
		t.Errorf("got revision %d with the notes %q, want revision 4 with a warning", d.Revision, d.Notes)
	}
	commit("user: broken", "hostname: next")
	r.sync("revision 5", 5)

	_, err = api.ScaleApp.Call(ctx, operator, api.ScaleRequest{App: "shop", Replicas: map[string]int{"web": 2}})
	r.Must(err)
	commit("user: fixed")
	r.sync("undoes the scale of web to 2", 6)
	commit("user: fixed", "scale: 2")
	r.sync("revision 7", 7)
}

func TestSecretOfASourceStaysReserved(t *testing.T) {
	r, ctx := start(t), t.Context()
	r.commit("", "")
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	runtest.Until(t, "the leader has reserved the secret", func() bool {
		f, _ := r.Master.Apps().File(workload.KindSecret, "token")
		return f.Reserved
	})
	app := r.Master.Apps().Standing()[0].Clone()
	_, err = api.RemoveApp.Call(ctx, r.As(auth.RoleAdmin), "shop")
	r.Must(err)
	replace := api.FileRequest{Name: "token", File: api.FileContent{Content: []byte("y")}}
	_, err = api.PutSecret.Call(ctx, r.As(auth.RoleAdmin), replace)
	r.Must(err)

	const refusal = "credentials that Piccolo itself has used"
	mount := func(secret string) error {
		app.Services[0].Spec.Secrets = []workload.SecretUse{{Name: secret, Target: "/secret", Mode: 0o444}}
		_, err := api.DeployApp.Call(ctx, r.As(auth.RoleOperator), api.DeployRequest{Name: "shop", App: app})
		return err
	}
	r.WantError(mount("token"), api.KindDenied, refusal)
	_, err = api.PutSecret.Call(ctx, r.As(auth.RoleOperator), replace)
	r.WantError(err, api.KindDenied, refusal)
	r.Must(mount("other"))
}

func TestCommitKeepsOnlyTheVariablesThatItUses(t *testing.T) {
	r := start(t)
	const file = "services: {web: {image: 'localhost/web:1', user: $WHO}}"
	content := tarOf(t, "ops/shop/compose.yaml", file, "ops/shop/.env", "WHO=www\nOTHER=hidden\n")
	r.content.Store(&content)
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	project, err := r.Master.Apps().Project(t.Context(), r.Master.Apps().Standing()[0])
	r.Must(err)
	if got, want := project.File(".env").Text, "WHO=www\n"; got != want {
		t.Errorf(".env = %q, want %q", got, want)
	}
}

func TestFilesThatAnotherReleaseHasReadAreNoCommit(t *testing.T) {
	const keys = `command: 'printf a\nb', volumes: ['./conf:/conf:ro', './conf/a:/a:ro']`
	r, ctx := start(t), t.Context()
	r.commit(keys, "\x00 1") // a kept project omits a binary file
	_, err := r.follow(auth.RoleAdmin)
	r.Must(err)
	record, _, _ := r.Master.Apps().Rollout("shop")
	earlier := *record.Source
	earlier.Digest = "of another release"
	_, _, err = r.Master.Apps().ReviseApp(ctx, "shop", apps.Change{Source: &earlier}, func(app *workload.App) error {
		app.Services[0].Spec.Command = []string{"printf", "anb"}
		return nil
	})
	r.Must(err)

	r.sync("", 2)
	if now, _, _ := r.Master.Apps().Rollout("shop"); *now.Source != *record.Source {
		t.Errorf("source = %+v, want %+v", *now.Source, *record.Source)
	}
	r.commit(keys, "\x00 2")
	r.sync("revision 3", 3)
}
