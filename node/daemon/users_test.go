package daemon_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// holder asks with a new key that has these rights.
func holder(t *testing.T, c *nodetest.Cluster, name string, r auth.Rights) *client.HTTP {
	t.Helper()
	k, err := c.Master().API().CreateKey(bounded(t), api.KeyRequest{Name: name, Rights: &r})
	ok(t, err)
	return remote(t, c, k.Token)
}

func kindOf(err error) api.Kind {
	if err == nil {
		return ""
	}
	return api.Classify(err).Kind
}

// TestEveryRouteEnforcesEveryRole asks a running cluster. Names in the paths are of nothing, so that nothing is harmed.
func TestEveryRouteEnforcesEveryRole(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 1)
	roles := map[rune]*client.HTTP{
		'm': holder(t, c, "m", auth.Rights{Role: auth.RoleMetrics}), 'v': holder(t, c, "v", auth.Rights{Role: auth.RoleViewer}),
		'l': holder(t, c, "l", auth.Rights{Role: auth.RoleOperator, Apps: []string{"another"}}), 'o': holder(t, c, "o", auth.Rights{Role: auth.RoleOperator}),
		'a': holder(t, c, "a", auth.Rights{Role: auth.RoleAdmin}),
	}
	// Who is not refused: metrics, viewer, an operator limited to another app, operator, admin. What is not named here is for admins only.
	may := map[string]string{}
	for who, routes := range map[string]string{
		"mvloa": "GET /version, GET /console/session, GET /prometheus/targets, GET /nodes/{id}/instances/{instance}/metrics",
		"mvoa":  "GET /metrics",
		"vloa": "GET /updates, GET /rules, GET /forecast, GET /status, GET /nodes, GET /nodes/{id}, GET /nodes/{id}/containers, GET /containers, GET /apps, GET /instances, GET /volumes, GET /network/links, " +
			"GET /secrets, GET /configs, GET /images, GET /images/{id}, GET /blobs/{digest}/upload, GET /topology, GET /alerts, GET /silences, GET /events, GET /watch, " +
			"GET /operations, GET /operations/{id}, GET /operations/{id}/wait, " +
			"GET /volumes/copies, GET /backups/status, GET /backups/targets, GET /health, GET /usage, GET /nodes/{name}/usage, GET /nodes/{name}/usage/services, GET /nodes/{name}/storage, GET /reboots, GET /shutdowns, GET /upgrade, GET /upgrade/keys",
		"voa": "GET /apps/{app}/rules/{service}/{name}, GET /apps/{app}/signals, GET /apps/{app}/paths, GET /apps/{app}/pulls, " +
			"GET /cluster-apps/{app}/mounts, GET /apps/{app}/closed-ports, GET /volumes/{volume}/started, " +
			"GET /volumes/{volume}, GET /backups/archives, GET /apps/{app}, GET /apps/{app}/revisions, GET /apps/{app}/diff, GET /nodes/{id}/plan, GET /nodes/{id}/drain, GET /nodes/{id}/drain/status, GET /apps/{name}/usage, GET /network, GET /addresses, GET /clusters, GET /clusters/{cluster}, GET /cluster-apps, GET /backups",
		"loa": "GET /configs/{name}, GET /nodes/{id}/containers/{container}/logs, PUT /images, DELETE /silences/{id}, POST /operations/{id}/cancel, POST /console/deploy",
		"oa": "PUT /apps/{app}, DELETE /apps/{app}, POST /apps/{app}/rollback, POST /apps/{app}/scale, POST /apps/{app}/pull, POST /apps/{app}/restart, POST /apps/{app}/stop, POST /apps/{app}/start, " +
			"GET /apps/{app}/export, POST /apps/{app}/shown-notes, GET /apps/{app}/unavailable-images, " +
			"POST /apps/{app}/rules/{service}/{name}/run, PUT /apps/{app}/signals/{name}, GET /apps/{app}/previous-logs, " +
			"GET /apps/{app}/config, GET /apps/{app}/compose, GET /apps/{app}/project, GET /apps/{app}/project/diff, POST /apps/{app}/rollback-with-data, POST /restores, POST /volumes/{volume}/files/restore, POST /volumes/{volume}/snapshots/{name}, DELETE /volumes/{volume}/snapshots/{name}, " +
			"POST /apps/{app}/paths/{name}/comparison, POST /volumes/{volume}/move, PUT /secrets/{name}, DELETE /secrets/{name}, PUT /configs/{name}, DELETE /configs/{name}, GET /logs, DELETE /alerts/{id}, POST /alerts/{id}/ack, POST /silences",
		"": "POST /admins, DELETE /admins/{id}, POST /upgrade/keys, DELETE /upgrade/keys/{id}, POST /nodes/{id}/storage/missing, POST /self/leave, POST /self/rules/run, GET /self/recovery, POST /self/recovery",
	} {
		for route := range strings.SplitSeq(routes, ", ") {
			may[route] = who
		}
	}
	// These carry a credential of their own, need none, or are not asked with JSON: TestOperatorIsNotRoot has the latter.
	apart := []string{
		"POST /nodes/register", "POST /clusters/register", "GET /clusters/{cluster}/session", "DELETE /clusters/{cluster}/session", "POST /sessions",
		"GET /openapi.yaml", "GET /healthz", "GET /readyz", "POST /nodes/{id}/containers/{container}/exec", "PATCH /blobs/{digest}",
		"POST /console/session", "DELETE /console/session", "GET /nodes/{id}/containers/{container}/terminal",
	}
	bodies := map[string]string{"PUT /apps/{app}": `{"name":"x"}`, "POST /restores": `{"volume":"x/x"}`, "POST /reboots": `{"nodes":["x"]}`, "PUT /cluster-apps/{app}": `{"app":{"name":"x"}}`}
	bodies["POST /shutdowns"] = `{"all":true}` // it is refused later, because these nodes have no systemd
	bodies["POST /volumes/{volume}/files/restore"] = `{"path":"x"}`
	bodies["POST /apps/{app}/paths/{name}/conversion"] = `{"from":"/x"}`
	queries := map[string]string{
		"GET /logs": "?app=x", "POST /apps/{app}/services/{service}/connect": "?port=1",
		"POST /apps/{app}/paths/{name}/comparison": "?digest=1", "POST /apps/{app}/paths/{name}/deliveries": "?digest=1",
		"GET /apps/{app}/services/{service}/files": "?path=/x", "PUT /apps/{app}/services/{service}/files": "?path=/x",
	}
	page, err := os.ReadFile("../../docs/api-routes.md") // generated from the declarations
	ok(t, err)
	asked := 0
	for _, row := range regexp.MustCompile("(?m)^\\| `([A-Z]+) (/\\S+)` \\|[^|]+\\| `?([^ `]+)").FindAllStringSubmatch(string(page), -1) {
		method, path, needs := row[1], row[2], auth.Action(row[3])
		route := method + " " + strings.TrimPrefix(path, "/api/v1")
		// A feature that declares its own permission also tests it.
		if slices.Contains(apart, route) || needs != "public" && !slices.Contains(auth.Actions(), needs) {
			continue
		}
		who, named := may[route]
		if delete(may, route); !named {
			who = "a"
		}
		target := regexp.MustCompile(`\{\w+\}`).ReplaceAllString(path, "x") + queries[route]
		for role, conn := range roles {
			asked++
			kind := outcome(t, conn, method, target, bodies[route])
			if (kind == api.KindDenied) == strings.ContainsRune(who, role) || kind == api.KindUnauthenticated {
				t.Errorf("%s as %c: %q", route, role, kind)
			}
		}
	}
	if len(may) > 0 || asked < 400 {
		t.Errorf("%d questions; these are no routes: %v", asked, may)
	}
}

var errEnough = errors.New("enough")

func outcome(t *testing.T, conn *client.HTTP, method, path, body string) (kind api.Kind) {
	var in any
	if method != http.MethodGet && method != http.MethodDelete {
		in = json.RawMessage(cmp.Or(body, "{}"))
	}
	runtest.Eventually(t, method+" "+path, func() string {
		var err error
		if strings.HasSuffix(path, "/watch") {
			err = conn.Watch(bounded(t), nil, "", func(feed.Change) error { return errEnough })
		} else {
			_, err = conn.Do(bounded(t), method, path, in, nil)
		}
		if kind = kindOf(err); kind == api.KindTooMany {
			return err.Error()
		}
		return ""
	})
	return kind
}

// changed is oneService as edit leaves it.
func changed(name string, edit func(*workload.App, *workload.ContainerSpec)) workload.App {
	a := oneService(name)
	if edit != nil {
		edit(&a, &a.Services[0].Spec)
	}
	return a
}

func oneService(name string) workload.App {
	update := workload.Update{Parallelism: 1, FailureAction: workload.FailurePause}
	return workload.App{Name: name, Services: []workload.Service{{
		Name: "web", Mode: workload.ModeReplicated, Update: update, Rollback: update,
		Spec: workload.ContainerSpec{Image: "localhost/web:1", NetworkMode: "none", Restart: workload.Restart{Policy: workload.RestartAlways}, Env: map[string]string{"PASSWORD": "hunter2"}},
	}}}
}

func withVolume(key string, v workload.Volume) func(*workload.App, *workload.ContainerSpec) {
	return func(a *workload.App, s *workload.ContainerSpec) {
		a.Volumes, s.Mounts = map[string]workload.Volume{key: v}, []workload.Mount{{Type: workload.MountVolume, Source: key, Target: "/data"}}
	}
}

func withSecret(name string) func(*workload.App, *workload.ContainerSpec) {
	return func(_ *workload.App, s *workload.ContainerSpec) {
		s.Secrets = []workload.SecretUse{{Name: name, Target: "/run/secrets/s", Mode: 0o400}}
	}
}

// TestOperatorIsNotRoot tries each way from an operator's rights to a board, or to another one's app.
func TestOperatorIsNotRoot(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 1)
	root, ctx := c.Master().API(), t.Context()
	operator := holder(t, c, "ben", auth.Rights{Role: auth.RoleOperator, Exec: true})
	limited := holder(t, c, "ci", auth.Rights{Role: auth.RoleOperator, Apps: []string{"shop"}})
	deploy := func(conn *client.HTTP, name string, edit func(*workload.App, *workload.ContainerSpec)) error {
		_, err := conn.Do(ctx, http.MethodPut, "/api/v1/apps/"+name, changed(name, edit), nil)
		return err
	}
	post := func(conn *client.HTTP, path, body string) error {
		_, err := conn.Do(ctx, http.MethodPost, "/api/v1/"+path, json.RawMessage(body), nil)
		return err
	}
	put := func(conn *client.HTTP, secret string) error {
		_, err := conn.PutFile(ctx, workload.KindSecret, secret, api.FileContent{Content: []byte("https://example.org/hook")})
		return err
	}
	privileged := func(_ *workload.App, s *workload.ContainerSpec) { s.Privileged = true }
	ok(t, errors.Join(put(root, "of-system"), put(root, "shared"), put(root, "hook")))
	ok(t, deploy(root, "system", func(a *workload.App, s *workload.ContainerSpec) {
		privileged(a, s)
		withSecret("of-system")(a, s)
		withVolume("a-b", workload.Volume{})(a, s)
	}))
	exactly := func(end string) func(*workload.App, *workload.ContainerSpec) {
		return func(_ *workload.App, s *workload.ContainerSpec) {
			s.Image, s.Privileged = "localhost/x:1@sha256:"+strings.Repeat("a", 63)+end, end == "a"
		}
	}
	ok(t, deploy(root, "exact", exactly("a")))
	ok(t, errors.Join(deploy(root, "once", privileged), deploy(root, "once", nil)))
	ok(t, deploy(root, "gone", withVolume("root", workload.Volume{DriverOpts: map[string]string{"type": "none", "o": "bind", "device": "/"}})))
	_, err := root.Do(ctx, http.MethodDelete, "/api/v1/apps/gone", nil, nil)
	ok(t, err)
	_, err = root.Do(ctx, http.MethodPut, "/api/v1/alerting", json.RawMessage(`{"channels":[{"name":"c","type":"slack","secret":"hook"}],"routes":[{"channels":["c"],"apps":["none"]}]}`), nil)
	ok(t, err)
	ok(t, errors.Join(deploy(limited, "shop", nil), deploy(operator, "blog", withSecret("shared")), post(limited, "apps/shop/scale", `{"web":0}`), put(operator, "shared")))
	containers := map[string]string{}
	for _, app := range []string{"system", "shop", ""} {
		containers[app] = instance(t, c.Master(), app, "web", 1, 1, "a line")
	}
	exec := func(conn *client.HTTP, app string) error {
		_, _, err := run(ctx, conn, c.Master().Name, streamproto.ExecRequest{Container: containers[app], Command: []string{"cat"}}, "hello")
		return err
	}
	runtest.Eventually(t, "the containers are known", func() string {
		list, _ := root.Containers(ctx, "", false)
		return strings.Repeat("not yet", max(0, 3-len(list.Value)))
	})
	if err := exec(operator, "shop"); kindOf(err) == api.KindDenied {
		t.Errorf("a command in an ordinary app: %v", err)
	}
	_, removed := operator.Do(ctx, http.MethodDelete, "/api/v1/apps/system", nil, nil)
	for want, err := range map[string]error{
		"service web has privileged":    deploy(operator, "new", privileged),
		"in app system, service web":    deploy(operator, "system", nil),
		"in app system, service web ":   post(operator, "apps/system/scale", `{"web":2}`),
		"in app system, service web h":  exec(operator, "system"),
		"in app system, service web ha": removed,
		"in app once":                   post(operator, "apps/once/rollback", `{"revision":1}`),
		"has the same local name":       deploy(operator, "new", exactly("b")),
		"does not belong to an app":     exec(operator, ""),
		"the operator role with --exec": exec(limited, "shop"),
		"was created with a driver":     deploy(operator, "gone", withVolume("root", workload.Volume{})),
		"is also used by another app":   deploy(operator, "system-a", withVolume("b", workload.Volume{})),
		"of-system is used by system":   put(operator, "of-system"),
		"is used by system":             deploy(operator, "new", withSecret("of-system")),
		"is used by (alerts)":           deploy(operator, "new", withSecret("hook")),
		"holds registry credentials":    put(operator, "registry-example.org"),
		"was not deployed with":         deploy(limited, "shop", withSecret("shared")),
		"apps:write only for shop":      deploy(limited, "blog", nil),
		"users:write, which only admin": post(operator, "keys", `{"name":"x","rights":{"role":"admin"}}`),
		"logs to a custom address": deploy(operator, "new", func(a *workload.App, _ *workload.ContainerSpec) {
			a.Services[0].Logs.To, a.Services[0].Logs.URL = "loki", "http://127.0.0.1:1"
		}),
	} {
		if kindOf(err) != api.KindDenied || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want a refusal with %q", err, want)
		}
	}
	ok(t, post(operator, "apps/system/restart", "{}"))

	// What each sees.
	viewer := holder(t, c, "anna", auth.Rights{Role: auth.RoleViewer})
	for _, path := range []string{"apps/shop", "apps/shop/revisions"} {
		var seen json.RawMessage
		if _, err := viewer.Do(ctx, http.MethodGet, "/api/v1/"+path, nil, &seen); err != nil || strings.Contains(string(seen), "hunter2") || !strings.Contains(string(seen), "PASSWORD") {
			t.Errorf("a viewer sees of %s: %s, %v", path, seen, err)
		}
	}
	all := ""
	for _, path := range []string{"apps", "containers", "instances", "secrets", "events", "status", "health", "volumes"} {
		var seen json.RawMessage
		_, err := limited.Do(ctx, http.MethodGet, "/api/v1/"+path, nil, &seen)
		ok(t, err)
		all += string(seen)
	}
	err = limited.Watch(bounded(t), nil, "", func(ch feed.Change) error {
		if all += ch.Key + string(ch.Object); ch.Type == feed.TypeSynced {
			return errEnough
		}
		return nil
	})
	if !errors.Is(err, errEnough) || !strings.Contains(all, "shop") || strings.Contains(all, "blog") || strings.Contains(all, "system") {
		t.Errorf("a user limited to shop sees %s (%v), want only shop", all, err)
	}
	logs := func(ctx context.Context, app string) error {
		_, err := limited.Do(ctx, http.MethodGet, fmt.Sprintf("/api/v1/nodes/%s/containers/%s/logs", c.Master().Name, containers[app]), nil, nil)
		return err
	}
	if own, other := logs(ctx, "shop"), logs(ctx, "system"); own != nil || kindOf(other) != api.KindDenied {
		t.Errorf("the logs of his own app: %v; of another: %v", own, other)
	}
}

// Keys and sessions follow their user, and the audit has all of it without a credential.
func TestKeysAndSessionsFollowTheirUser(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	root, ctx := c.Master().API(), t.Context()
	admin := holder(t, c, "boss", auth.Rights{Role: auth.RoleAdmin})
	_, err := admin.AddUser(ctx, api.UserRequest{Name: "anna", Rights: auth.Rights{Role: auth.RoleViewer}})
	ok(t, err)
	_, twice := admin.AddUser(ctx, api.UserRequest{Name: "anna", Rights: auth.Rights{Role: auth.RoleViewer}})
	_, role := admin.AddUser(ctx, api.UserRequest{Name: "ben", Rights: auth.Rights{Role: "boss"}})
	_, raised := admin.PatchUser(ctx, "anna", api.UserPatch{Rights: &auth.Rights{Role: auth.RoleAdmin}})
	if got := fmt.Sprint([]api.Kind{kindOf(twice), kindOf(role), kindOf(raised)}); got != "[conflict invalid denied]" {
		t.Errorf("a user twice, an unknown role, an admin by an admin: %s", got)
	}
	key, err := admin.CreateKey(ctx, api.KeyRequest{Name: "anna"})
	ok(t, err)
	_, err = admin.PatchUser(ctx, "anna", api.UserPatch{Password: new("correct horse")})
	ok(t, err)
	anna := remote(t, c, key.Token)
	if _, err := anna.Users(ctx); kindOf(err) != api.KindDenied {
		t.Errorf("a viewer lists the users: %v", err)
	}
	if keys, err := admin.Keys(ctx); err != nil || keys[0].Name != "anna" || keys[0].LastUsed.IsZero() || keys[0].ExpiresAt.IsZero() || keys[0].Token != "" {
		t.Errorf("Keys = %+v, %v, want anna's key with its last use and expiry, and without its token", keys, err)
	}
	signIn := func(password string) (s api.Session, err error) {
		_, err = anna.Do(ctx, http.MethodPost, "/api/v1/sessions", api.SignInRequest{Name: "anna", Password: password}, &s)
		return s, err
	}
	session, err := signIn("correct horse")
	ok(t, err)
	browser := remoteWith(t, c, key.Token, session.Token)
	_, err = admin.PatchUser(ctx, "anna", api.UserPatch{Rights: &auth.Rights{Role: auth.RoleOperator}})
	ok(t, err)
	_, err = browser.Do(ctx, http.MethodPut, "/api/v1/apps/shop", oneService("shop"), nil)
	ok(t, err)
	for wrong := 0; kindOf(err) != api.KindTooMany || !strings.Contains(err.Error(), "wrong passwords"); wrong++ {
		if _, err = signIn("wrong horse"); err == nil || wrong == 12 {
			t.Fatalf("wrong password %d: %v", wrong, err)
		}
	}
	if _, err := root.Do(ctx, http.MethodDelete, "/api/v1/tokens/"+key.Token, nil, nil); kindOf(err) != api.KindNotFound || strings.Contains(err.Error(), key.Token[60:70]) {
		t.Errorf("a whole token in place of an id: %v", err)
	}
	ok(t, admin.RemoveUser(ctx, "anna"))
	for _, conn := range []*client.HTTP{anna, browser} {
		if _, err := conn.Status(ctx); kindOf(err) != api.KindUnauthenticated {
			t.Errorf("after her removal: %v", err)
		}
	}
	runtest.Eventually(t, "the audit", func() string {
		entries, err := root.Audit(ctx, api.AuditQuery{User: "anna"})
		var got []string
		for _, e := range entries {
			got = append(got, fmt.Sprint(e.Principal, " from ", e.From, ": ", e.Operation, " ", e.Resource, " ", e.Outcome))
		}
		slices.Sort(got)
		want := []string{
			"anonymous from 127.0.0.1: sign in anna denied", "operator anna from 127.0.0.1: deploy shop ok", "viewer anna from 127.0.0.1: read /api/v1/users denied",
			"viewer anna from 127.0.0.1: sign in anna ok",
		}
		if err != nil || len(got) < len(want) || slices.ContainsFunc(want, func(line string) bool { return !slices.Contains(got, line) }) {
			return fmt.Sprintf("%q, %v", got, err)
		}
		return ""
	})
	entries, err := root.Audit(ctx, api.AuditQuery{})
	ok(t, err)
	if text := fmt.Sprint(entries); strings.Contains(text, "horse") || strings.Contains(text, key.Token[60:70]) {
		t.Errorf("the audit has a credential: %s", text)
	}
	if v, err := root.VerifyAudit(ctx); err != nil || len(v.Problems) > 0 || v.Last < 10 {
		t.Errorf("VerifyAudit = %+v, %v, want at least 10 entries and no problems", v, err)
	}
}
