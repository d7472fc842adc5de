package rest_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"google.golang.org/protobuf/encoding/protojson"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// document fetches the OpenAPI document as a client does, without a
// credential, and checks that it is a good one.
func document(t *testing.T, c *cluster, h http.Handler) *openapi3.T {
	t.Helper()
	res := ask(t, c, h, "GET", "/api/v1/openapi.yaml", "", header("Authorization", ""))
	if res.StatusCode != 200 || res.Header.Get("Content-Type") != "application/yaml" {
		t.Fatalf("openapi.yaml: %s %s", res.Status, res.Header.Get("Content-Type"))
	}
	doc, err := openapi3.NewLoader().LoadFromData([]byte(read(t, res)))
	if err != nil {
		t.Fatal(err)
	}
	if err := doc.Validate(t.Context(), openapi3.IsOpenAPI31OrLater()); err != nil {
		t.Fatal(err)
	}
	return doc
}

func TestChangesRefuseUnknownParameters(t *testing.T) {
	t.Parallel()
	c := start(t, daemon.Features)
	h := c.Handler()
	for _, s := range h.Specs() {
		if s.Method() == "GET" {
			continue
		}
		dryRun := slices.ContainsFunc(s.Params(), func(p op.Param) bool { return p.Name == "dry_run" })
		res := ask(t, c, h, s.Method(), strings.NewReplacer("{", "", "}", "").Replace(s.Path())+"?dryrun=1", "{}")
		text := read(t, res)
		if res.StatusCode != 400 || !strings.Contains(text, "dryrun") || dryRun != strings.Contains(text, "did you mean dry_run?") {
			t.Errorf("%s?dryrun=1: %s %s", s.Route, res.Status, text)
		}
	}
}

// The closed lists of the document are those of the code.
func TestOpenAPIEnumerationsMatchTheCode(t *testing.T) {
	t.Parallel()
	c := start(t)
	schemas := document(t, c, c.Handler()).Components.Schemas
	kinds := []string{}
	for _, k := range api.Kinds() {
		kinds = append(kinds, string(k.Kind))
	}
	for where, x := range map[string]struct {
		got  []any
		want any
	}{
		"NodeStatus":   {schemas["NodeStatus"].Value.Enum, topology.Statuses()},
		"Reason":       {schemas["Reason"].Value.Enum, topology.AllReasons()},
		"ClusterType":  {schemas["ClusterType"].Value.Enum, topology.ClusterTypes()},
		"Kind":         {schemas["Kind"].Value.Enum, feed.Kinds()},
		"Kind of api":  {schemas["Kind"].Value.Enum, api.WatchKinds()},
		"Problem.kind": {schemas["Problem"].Value.Properties["kind"].Value.Enum, kinds},
	} {
		got, _ := json.Marshal(x.got)
		want, _ := json.Marshal(x.want)
		if string(got) != string(want) {
			t.Errorf("%s: document %s, code %s", where, got, want)
		}
	}
}

// exchange is one request and what the document promises for it.
type exchange struct {
	method, route, target, body string
	status                      int
}

func registration(t *testing.T, r workload.Registration) string {
	b, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(piccolov1.FromRegistration(r))
	must(t, err)
	return string(b)
}

const shop = `{"name":"shop","services":[{"name":"web","mode":"replicated","replicas":2,"spec":{"image":"localhost/web:2","restart":{"policy":"always"},"stop_grace":"10s"},
"update":{"parallelism":1,"monitor":"5s","failure_action":"rollback"},"rollback":{"parallelism":1,"monitor":"5s","failure_action":"pause"},"move_after":"2s"}]}`

// startBusy returns a cluster with all features and the app shop. The sub has a container, a volume and an alert.
func startBusy(t *testing.T) *cluster {
	c := start(t, daemon.Features)
	c.board.Streams = func(s *stream.Conn, _ streamproto.StreamRequest) (end streamproto.StreamEnd) {
		_ = json.NewEncoder(s.Writer(streamproto.PieceStdout)).Encode(streamproto.LogLine{Time: c.Now(), Stream: "stdout", Text: "hello"})
		return end
	}
	alert := workload.Alert{Kind: "Hot", Severity: workload.SeverityWarning, Message: "the board is hot", RaisedAt: c.Now()}
	c.board.Report(func(_ workload.Plan, r *workload.Report) {
		r.Containers = []workload.Container{featuretest.Container("shop", "web")}
		r.Alerts, r.Volumes = []workload.Alert{alert}, []string{"piccolo-old-data"}
	})
	c.Main.Run()
	c.board.Run()
	if res := ask(t, c, c.Handler(), "PUT", "/api/v1/apps/shop", strings.Replace(shop, "web:2", "web:1", 1)); res.StatusCode != 200 {
		t.Fatal(read(t, res))
	}
	runtest.Until(t, "shop is placed", func() bool { return len(c.Service.Knowledge.Instances("shop")) == 2 })
	return c
}

// uploadRelease uploads a trusted release and returns the request to install it.
func uploadRelease(t *testing.T, c *cluster) string {
	dir, key := t.TempDir(), releasetest.NewKey(t)
	set := releasetest.Write(t, dir, releasetest.Options{Key: key, Arches: []string{"amd64"}})
	_, err := api.TrustKey.Run(t.Context(), c.Service.Router, auth.Local(c.Main.ID, topology.RoleMaster), api.TrustRequest{Key: key.Public})
	must(t, err)
	file := func(name string) []byte {
		b, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return b
	}
	c.putBlob(string(file(set.Manifest.Tarballs["amd64"].File)))
	b, err := json.Marshal(upgradeplan.UpgradeRequest{Manifest: file(release.ManifestFile), Signature: file(release.SignatureFile), Except: []string{"new"}})
	must(t, err)
	return string(b)
}

func exchanges(t *testing.T, c *cluster) []exchange {
	ntfy := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	t.Cleanup(ntfy.Close)
	image, alert := c.putImage(), "/api/v1/alerts/"+c.board.ID+"%2FHot"
	topo := `{"name":"farm","type":"basic","config":{"heartbeat_interval":"20s","log_level":"info","approval":"manual"}}`
	return []exchange{
		{"GET", "/api/v1/nodes/{id}/drain", "/api/v1/nodes/board/drain", "", 200},
		{"GET", "/api/v1/nodes/{id}/drain/status", "/api/v1/nodes/board/drain/status?follow=shop/web/1", "", 200},
		{"GET", "/api/v1/nodes/{id}/plan", "/api/v1/nodes/board/plan", "", 200},
		{"GET", "/api/v1/nodes/{id}/plan", "/api/v1/nodes/nobody/plan", "", 404},
		{"GET", "/api/v1/status", "", "", 200},
		{"GET", "/api/v1/version", "", "", 200},
		{"GET", "/api/v1/nodes", "", "", 200},
		{"POST", "/api/v1/nodes/register", "", registration(t, c.NewNode("new").Registration()), 200},
		{"GET", "/api/v1/nodes/{id}", "/api/v1/nodes/board", "", 200},
		{"PATCH", "/api/v1/nodes/{id}", "/api/v1/nodes/board", `{"labels":{"zone":"a"},"log_level":"debug"}`, 200},
		{"PATCH", "/api/v1/nodes/{id}", "/api/v1/nodes/board", `{"supersedes":8}`, 409},
		{"GET", "/api/v1/nodes/{id}/containers", "/api/v1/nodes/board/containers?stats=1", "", 200},
		{"GET", "/api/v1/nodes/{id}/containers", "/api/v1/nodes/nobody/containers", "", 404},
		{"GET", "/api/v1/containers", "", "", 200},
		{"GET", "/api/v1/nodes/{id}/containers/{container}/logs", "/api/v1/nodes/board/containers/web/logs?tail=5", "", 200},
		{"GET", "/api/v1/nodes/{id}/containers/{container}/logs", "/api/v1/nodes/board/containers/web/logs?since=yesterday", "", 400},
		{"POST", "/api/v1/nodes/{id}/containers/{container}/exec", "/api/v1/nodes/board/containers/web/exec", `{"command":["ls"]}`, 426},
		{"GET", "/api/v1/logs", "/api/v1/logs?app=shop&service=web", "", 200},
		{"GET", "/api/v1/logs", "/api/v1/logs?app=none", "", 404},
		{"GET", "/api/v1/topology", "", "", 200},
		{"PUT", "/api/v1/topology", "", topo, 200},
		{"GET", "/api/v1/alerts", "", "", 200},
		{"DELETE", "/api/v1/alerts/{id}", alert, "", 409},
		{"DELETE", "/api/v1/alerts/{id}", "/api/v1/alerts/n-1%2Fx", "", 404},
		{"GET", "/api/v1/events", "/api/v1/events?limit=10", "", 200},
		{"GET", "/api/v1/watch", "/api/v1/watch?kinds=x", "", 400},
		{"POST", "/api/v1/tokens", "", `{"role":"sub","ttl":"1h","description":"for the shed"}`, 201},
		{"POST", "/api/v1/tokens", "", `{"once":true,"expected_only":true}`, 201},
		{"GET", "/api/v1/tokens", "", "", 200},
		{"DELETE", "/api/v1/tokens/{id}", "/api/v1/tokens/nothing", "", 404},
		{"POST", "/api/v1/admins", "", `{"user":"eve","ttl":"1h"}`, 403},
		{"GET", "/api/v1/admins", "", "", 200},
		{"DELETE", "/api/v1/admins/{id}", "/api/v1/admins/nothing", "", 403},
		{"POST", "/api/v1/users", "", `{"name":"anna","rights":{"role":"operator","apps":["shop"],"exec":true}}`, 201},
		{"GET", "/api/v1/users", "", "", 200},
		{"PATCH", "/api/v1/users/{name}", "/api/v1/users/anna", `{"rights":{"role":"viewer"},"password":"long enough"}`, 200},
		{"DELETE", "/api/v1/users/{name}", "/api/v1/users/nobody", "", 404},
		{"POST", "/api/v1/keys", "", `{"name":"ci","rights":{"role":"metrics"},"ttl":"1h"}`, 201},
		{"GET", "/api/v1/keys", "", "", 200},
		{"DELETE", "/api/v1/keys/{id}", "/api/v1/keys/nothing", "", 404},
		{"POST", "/api/v1/sessions", "", `{"name":"anna","password":"long enough"}`, 200},
		{"POST", "/api/v1/console/session", "", `{"token":"pica.x"}`, 503},
		{"GET", "/api/v1/console/session", "", "", 200},
		{"DELETE", "/api/v1/console/session", "/api/v1/console/session?all=1", "", 400},
		{"POST", "/api/v1/console/deploy", "", "", 415},
		{"GET", "/api/v1/nodes/{id}/containers/{container}/terminal", "/api/v1/nodes/board/containers/web/terminal", "", 426},
		{"GET", "/api/v1/audit", "/api/v1/audit?user=admin&limit=5", "", 200},
		{"GET", "/api/v1/audit/verify", "", "", 200},
		{"POST", "/api/v1/alerts/{id}/ack", alert + "/ack", "", 200},
		{"GET", "/api/v1/alerting", "", "", 200},
		{"PUT", "/api/v1/alerting", "", `{"channels":[{"name":"phone","type":"ntfy","url":"` + ntfy.URL + `/x"}],"rules":[{"name":"hot","when":"any(nodes, .cpu > 1)","for":"5m"}]}`, 200},
		{"POST", "/api/v1/alerting/channels/{name}/test", "/api/v1/alerting/channels/phone/test", "", 200},
		{"PUT", "/api/v1/upgrade", "", uploadRelease(t, c), 200},
		{"GET", "/api/v1/upgrade", "", "", 200},
		{"POST", "/api/v1/upgrade/pause", "", "", 200},
		{"POST", "/api/v1/upgrade/resume", "", "", 200},
		{"POST", "/api/v1/upgrade/back", "/api/v1/upgrade/back?dry_run=1", "", 200},
		{"POST", "/api/v1/upgrade/back", "", "", 200},
		{"GET", "/api/v1/upgrade/keys", "", "", 200},
		{"POST", "/api/v1/upgrade/keys", "", `{"key":"RW"}`, 403},
		{"DELETE", "/api/v1/upgrade/keys/{id}", "/api/v1/upgrade/keys/nothing", "", 403},
		{"GET", "/api/v1/health", "", "", 200},
		{"GET", "/api/v1/usage", "/api/v1/usage?last=24h", "", 200},
		{"GET", "/api/v1/prometheus/targets", "", "", 200},
		{"GET", "/api/v1/nodes/{id}/instances/{instance}/metrics", "/api/v1/nodes/board/instances/nothing/metrics", "", 404},
		{"GET", "/api/v1/apps", "", "", 200},
		{"GET", "/api/v1/apps/{app}", "/api/v1/apps/shop", "", 200},
		{"GET", "/api/v1/apps/{app}", "/api/v1/apps/nothing", "", 404},
		{"PUT", "/api/v1/apps/{app}", "/api/v1/apps/shop?dry_run=1&changes=config+conf", shop, 200},
		{"PUT", "/api/v1/apps/{app}", "/api/v1/apps/shop", shop, 200},
		{"GET", "/api/v1/apps/{app}/revisions", "/api/v1/apps/shop/revisions", "", 200},
		{"GET", "/api/v1/apps/{app}/config", "/api/v1/apps/shop/config", "", 200},
		{"GET", "/api/v1/apps/{app}/export", "/api/v1/apps/nothing/export", "", 404},
		{"GET", "/api/v1/apps/{app}/export/image", "/api/v1/apps/shop/export/image?image=nothing", "", 404},
		{"POST", "/api/v1/apps/{app}/export/secrets/{name}", "/api/v1/apps/shop/export/secrets/nothing", "", 404},
		{"GET", "/api/v1/apps/{app}/diff", "/api/v1/apps/shop/diff?from=1&to=1", "", 200},
		{"GET", "/api/v1/apps/{app}/previous-logs", "/api/v1/apps/shop/previous-logs", "", 200},
		{"GET", "/api/v1/apps/{app}/pulls", "/api/v1/apps/shop/pulls", "", 200},
		{"POST", "/api/v1/apps/{app}/shown-notes", "/api/v1/apps/shop/shown-notes", `{"ids":["0123456789ab"]}`, 200},
		{"GET", "/api/v1/apps/{app}/closed-ports", "/api/v1/apps/shop/closed-ports", "", 200},
		{"GET", "/api/v1/apps/{app}/paths", "/api/v1/apps/shop/paths", "", 200},
		{"PUT", "/api/v1/apps/{app}/paths/{name}", "/api/v1/apps/shop/paths/data?node=nothing", "", 404},
		{"POST", "/api/v1/apps/{app}/rollback", "/api/v1/apps/shop/rollback", `{"revision":1}`, 200},
		{"POST", "/api/v1/apps/{app}/scale", "/api/v1/apps/shop/scale", `{"web":3}`, 200},
		{"POST", "/api/v1/apps/{app}/restart", "/api/v1/apps/shop/restart", `{"services":["web"]}`, 200},
		{"POST", "/api/v1/apps/{app}/stop", "/api/v1/apps/shop/stop", "", 200},
		{"POST", "/api/v1/apps/{app}/start", "/api/v1/apps/shop/start", "", 200},
		{"POST", "/api/v1/apps/{app}/start", "/api/v1/apps/shop/start?empty=1", "", 200},
		{"DELETE", "/api/v1/apps/{app}", "/api/v1/apps/nothing", "", 404},
		{"GET", "/api/v1/instances", "/api/v1/instances?app=shop", "", 200},
		{"GET", "/api/v1/volumes", "", "", 200},
		{"GET", "/api/v1/network", "", "", 200},
		{"GET", "/api/v1/network/links", "", "", 200},
		{"GET", "/api/v1/addresses", "", "", 200},
		{"PUT", "/api/v1/addresses/{address}", "/api/v1/addresses/fe80::1", "", 400},
		{"DELETE", "/api/v1/addresses/{address}", "/api/v1/addresses/10.0.0.51", "", 404},
		{"PUT", "/api/v1/secrets/{name}", "/api/v1/secrets/db", `{"content":"aHVudGVyMg=="}`, 200},
		{"GET", "/api/v1/secrets", "", "", 200},
		{"DELETE", "/api/v1/secrets/{name}", "/api/v1/secrets/nothing", "", 404},
		{"PUT", "/api/v1/configs/{name}", "/api/v1/configs/conf?dry_run=1", `{"content":"aGk="}`, 200},
		{"PUT", "/api/v1/configs/{name}", "/api/v1/configs/conf", `{"content":"aGk="}`, 200},
		{"GET", "/api/v1/configs", "", "", 200},
		{"GET", "/api/v1/configs/{name}", "/api/v1/configs/conf", "", 200},
		{"DELETE", "/api/v1/configs/{name}", "/api/v1/configs/nothing", "", 404},
		{"PATCH", "/api/v1/blobs/{digest}", "/api/v1/blobs/" + image + "?offset=0&size=1", "", 415},
		{"GET", "/api/v1/blobs/{digest}", "/api/v1/blobs/" + image, "", 200},
		{"GET", "/api/v1/blobs/{digest}/upload", "/api/v1/blobs/" + image + "/upload", "", 200},
		{"POST", "/api/v1/blobs/{digest}/sources", "/api/v1/blobs/" + image + "/sources", `{"port":7443}`, 400},
		{"GET", "/api/v1/image-export", "", "", 400},
		{"PUT", "/api/v1/images", "", `{"ref":"localhost/app:1","digest":"` + image + `"}`, 200},
		{"GET", "/api/v1/images", "/api/v1/images?ref=app:1", "", 200},
		{"GET", "/api/v1/images/{id}", "/api/v1/images/" + workload.ImageID("app:1", image), "", 200},
		{"GET", "/api/v1/images/{id}", "/api/v1/images/nothing", "", 404},
		{"DELETE", "/api/v1/images/{id}", "/api/v1/images/nothing", "", 404},
		{"POST", "/api/v1/images/prune", "", "", 200},
		{"GET", "/api/v1/updates", "/api/v1/updates", "", 200},
		{"POST", "/api/v1/apps/{app}/pull", "/api/v1/apps/nothing/pull", "", 404},
		{"POST", "/api/v1/apps/{app}/paths/{name}/comparison", "/api/v1/apps/shop/paths/data/comparison", "", 400},
		{"POST", "/api/v1/apps/{app}/intake/survey", "/api/v1/apps/new/intake/survey", `{"images":["localhost/web:1"]}`, 200},
		{"POST", "/api/v1/apps/{app}/intake/pull", "/api/v1/apps/new/intake/pull", `{"node":"nothing","image":"web:1"}`, 404},
		{"POST", "/api/v1/apps/{app}/intake/files", "/api/v1/apps/new/intake/files", "", 400},
		{"POST", "/api/v1/apps/{app}/intake/commit", "/api/v1/apps/new/intake/commit", `{"parts":[{"node":"x"}]}`, 400},
		{"POST", "/api/v1/apps/{app}/intake/discard", "/api/v1/apps/new/intake/discard", `{}`, 204},
		{"POST", "/api/v1/apps/{app}/paths/{name}/conversion", "/api/v1/apps/shop/paths/data/conversion", `{"from":"data"}`, 400},
		{"POST", "/api/v1/apps/{app}/paths/{name}/deliveries", "/api/v1/apps/shop/paths/data/deliveries", "", 400},
		{"GET", "/api/v1/nodes/{name}/storage", "/api/v1/nodes/nothing/storage", "", 404},
		{"POST", "/api/v1/nodes/{name}/storage/move", "/api/v1/nodes/nothing/storage/move", `{"disk":"/mnt/ssd"}`, 404},
		{"DELETE", "/api/v1/nodes/{name}/storage/move", "/api/v1/nodes/nothing/storage/move", "", 404},
		{"DELETE", "/api/v1/nodes/{name}/storage/old", "/api/v1/nodes/nothing/storage/old", "", 404},
		{"POST", "/api/v1/nodes/{id}/storage/missing", "/api/v1/nodes/nothing/storage/missing", `{"disk":"/mnt/ssd"}`, 403},
		{"POST", "/api/v1/apps/{app}/rules/{service}/{name}/run", "/api/v1/apps/shop/rules/web/nothing/run?id=first", "", 404},
		{"GET", "/api/v1/nodes/{name}/replacement", "/api/v1/nodes/board/replacement", "", 409},
		{"POST", "/api/v1/nodes/{name}/replacement", "/api/v1/nodes/nothing/replacement", "", 404},
		{"GET", "/api/v1/operations", "", "", 200},
		{"GET", "/api/v1/operations/{id}", "/api/v1/operations/first", "", 200},
		{"GET", "/api/v1/operations/{id}/wait", "/api/v1/operations/first/wait", "", 200},
		{"POST", "/api/v1/operations/{id}/cancel", "/api/v1/operations/first/cancel", "", 409},
		{"DELETE", "/api/v1/nodes/{id}", "/api/v1/nodes/board", "", 200},
		{"POST", "/api/v1/self/leave", "", "", 403},
		{"GET", "/api/v1/self/recovery", "", "", 403},
		{"POST", "/api/v1/self/recovery", "", "", 403},
		{"GET", "/api/v1/openapi.yaml", "", "", 200},
		{"GET", "/healthz", "", "", 200},
		{"GET", "/readyz", "", "", 200},
		{"GET", "/metrics", "", "", 200},
	}
}

// daemonExchanges need whole daemons: a parent cluster with the child farm.
func daemonExchanges() []exchange {
	const recipient = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj"
	return []exchange{
		{"GET", "/api/v1/forecast", "", "", 200},
		{"GET", "/api/v1/apps/{app}/unavailable-images", "/api/v1/apps/shop/unavailable-images?never_pulled=web:1", "", 200},
		{"GET", "/api/v1/clusters", "", "", 200},
		{"POST", "/api/v1/clusters/register", "", `{"id":"c-3","name":"barn","token":"t","credential":"` + auth.HashSecret("c") + `"}`, 403},
		{"GET", "/api/v1/clusters/{cluster}", "/api/v1/clusters/farm", "", 200},
		{"GET", "/api/v1/clusters/{cluster}", "/api/v1/clusters/nothing", "", 404},
		{"PATCH", "/api/v1/clusters/{cluster}", "/api/v1/clusters/farm", `{"labels":{"site":"farm","old":null}}`, 200},
		{"DELETE", "/api/v1/clusters/{cluster}", "/api/v1/clusters/nothing", "", 404},
		{"GET", "/api/v1/clusters/{cluster}/session", "/api/v1/clusters/c-2/session", "", 426},
		{"DELETE", "/api/v1/clusters/{cluster}/session", "/api/v1/clusters/c-2/session", "", 403},
		{"PUT", "/api/v1/cluster-apps/{app}", "/api/v1/cluster-apps/shop", `{"app":` + shop + `,"selector":{"site":"farm"}}`, 200},
		{"GET", "/api/v1/cluster-apps", "", "", 200},
		{"GET", "/api/v1/cluster-apps/{app}/mounts", "/api/v1/cluster-apps/shop/mounts", "", 200},
		{"PUT", "/api/v1/cluster-policy", "", `{"policy":{"config":{"log_level":"debug"}},"selector":{"site":"farm"}}`, 200},
		{"GET", "/api/v1/cluster-policy", "", "", 200},
		{"DELETE", "/api/v1/cluster-apps/{app}", "/api/v1/cluster-apps/nothing", "", 404},
		{"DELETE", "/api/v1/parent", "", "", 404},
		{"GET", "/api/v1/backups", "", "", 200},
		{"POST", "/api/v1/backups", "", "", 200},
		{"PUT", "/api/v1/backups/key", "", `{"recipient":"` + recipient + `","replace":true}`, 200},
	}
}

// unlisted matches the routes that have no exchange. Their features test them.
var unlisted = regexp.MustCompile(`/(compose|project|expected-nodes|rules|signals|source|silences|reboots|shutdowns|restores|rollback-with-data|services/|volumes/|backups/|\{name\}/usage)`)

func TestAnswersAreAsDescribed(t *testing.T) {
	runtest.Slow(t)
	c := startBusy(t)
	h := c.Handler()
	doc := document(t, c, h)
	left := map[string]bool{}
	for _, s := range h.Specs() {
		if !unlisted.MatchString(s.Route) {
			left[s.Route] = true
		}
	}
	checkExchanges(t, doc, left, exchanges(t, c), func(x exchange) *http.Response { return ask(t, c, h, x.method, x.target, x.body) })

	parent, child := nodetest.New(t, 1), nodetest.New(t, 1)
	on := func(daemons *nodetest.Cluster) func(exchange) *http.Response {
		root := socketCaller(t, c, daemons.Master().Options.Socket())
		return func(x exchange) *http.Response {
			current := header(api.FormatHeader, strconv.Itoa(topology.Format))
			if strings.HasSuffix(x.route, "/session") {
				return root.as("unknown").ask(x.method, x.target, x.body, current)
			}
			if strings.HasSuffix(x.route, "/register") {
				return root.ask(x.method, x.target, x.body, current)
			}
			return root.ask(x.method, x.target, x.body)
		}
	}
	token, err := parent.Master().API().CreateToken(t.Context(), api.TokenRequest{Role: auth.RoleCluster})
	must(t, err)
	join := fmt.Sprintf(`{"master":%q,"token":%q,"name":"farm"}`, parent.Init.API, token.Token)
	checkExchanges(t, doc, left, []exchange{{"PUT", "/api/v1/parent", "", join, 200}}, on(child))
	runtest.Until(t, "the child's summary", func() bool {
		farm, _ := parent.Master().API().ChildCluster(t.Context(), "farm")
		return len(farm.Summary.Nodes) > 0
	})
	checkExchanges(t, doc, left, daemonExchanges(), on(parent))
	if len(left) > 0 {
		t.Errorf("never asked: %v", slices.Collect(maps.Keys(left)))
	}
}

// checkExchanges compares requests and their responses with the document, and deletes their routes from left.
func checkExchanges(t *testing.T, doc *openapi3.T, left map[string]bool, list []exchange, send func(exchange) *http.Response) {
	for _, x := range list {
		delete(left, x.method+" "+x.route)
		if x.target == "" {
			x.target = x.route
		}
		operation := doc.Paths.Value(x.route).GetOperation(x.method)
		if x.body != "" {
			matches(t, x.method+" "+x.target+" request", operation.RequestBody.Value.Content["application/json"], "application/json", x.body)
		}
		res := send(x)
		text := read(t, res)
		if res.StatusCode != x.status {
			t.Errorf("%s %s: %s %s, want %d", x.method, x.target, res.Status, text, x.status)
			continue
		}
		answer := operation.Responses.Value(strconv.Itoa(x.status))
		if answer == nil {
			answer = operation.Responses.Default()
		}
		if x.status == http.StatusNoContent && len(answer.Value.Content) == 0 {
			continue
		}
		media, _, _ := strings.Cut(res.Header.Get("Content-Type"), ";")
		matches(t, x.method+" "+x.target, answer.Value.Content[media], media, text)
	}
}

// matches validates a body against its schema.
func matches(t *testing.T, what string, content *openapi3.MediaType, media, text string) {
	t.Helper()
	if content == nil {
		t.Errorf("%s: the document knows no %q", what, media)
		return
	}
	var value any = text
	if strings.HasSuffix(media, "json") {
		if err := json.Unmarshal([]byte(text), &value); err != nil {
			t.Errorf("%s: invalid JSON: %v", what, err)
			return
		}
	}
	if err := content.Schema.Value.VisitJSON(value, openapi3.EnableJSONSchema2020(), openapi3.MultiErrors()); err != nil {
		t.Errorf("%s: %s\nis not as described: %v", what, text, err)
	}
}

// The messages of the watch stream are as described.
func TestChangesAreAsDescribed(t *testing.T) {
	t.Parallel()
	c := startBusy(t)
	doc := document(t, c, c.Handler())
	content := doc.Paths.Value("/api/v1/watch").Get.Responses.Value("200").Value.Content["text/event-stream"]
	sub, err := c.Hub.Subscribe(t.Context(), nil, "")
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	changes := append(sub.Backlog(), feed.Change{Type: feed.TypeDelete, Kind: feed.KindNode, Key: "x"}, feed.Change{Type: feed.TypeCut, Reason: "slow"})
	objects := map[string]string{feed.KindNode: "Node", feed.KindEvent: "Event", feed.KindApp: "AppStatus", feed.KindInstance: "Instance"}
	for _, change := range changes {
		b, err := json.Marshal(change)
		if err != nil {
			t.Fatal(err)
		}
		matches(t, "change", content, "application/json", string(b))
		if name := objects[change.Kind]; name != "" && change.Object != nil {
			matches(t, "object", &openapi3.MediaType{Schema: doc.Components.Schemas[name]}, "application/json", string(change.Object))
		}
	}
}

func TestTokensAreShownWithoutSecrets(t *testing.T) {
	t.Parallel()
	c := start(t)
	h := c.Handler()
	res := ask(t, c, h, "POST", "/api/v1/tokens", `{}`)
	location := res.Header.Get("Location")
	created := decode[api.TokenCreated](t, res)
	token, err := auth.ParseJoinToken(created.Token)
	if err != nil || created.Role != topology.RoleSub || !strings.Contains(created.JoinCommand, created.Token) || location != "/api/v1/tokens/"+token.ID {
		t.Fatalf("created %+v at %q, %v", created, location, err)
	}
	if text := read(t, ask(t, c, h, "GET", "/api/v1/tokens", "")); strings.Contains(text, token.Secret.Reveal()) || strings.Contains(text, "hash") {
		t.Errorf("the list shows secrets: %s", text)
	}
	if res := ask(t, c, h, "DELETE", location, ""); res.StatusCode != 204 {
		t.Errorf("delete: %s", res.Status)
	}
	if list := decode[[]auth.JoinRecord](t, ask(t, c, h, "GET", "/api/v1/tokens", "")); len(list) != 1 || list[0].ID == token.ID {
		t.Errorf("still there: %v", list)
	}
}
