package cli

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"encoding/json"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/appexport"
	"piccolo.io/piccolo/node/feature/editor"
	"piccolo.io/piccolo/node/feature/featuretest"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/keptproject"
)

const keptCompose = `services:
  web:
    image: localhost/web:1
    user: "101"
    env_file: web.env
    environment: {TZ: $TZ}
    secrets: [password, token]
    volumes:
      - ./site:/site:ro
      - ./photos:/photos:ro
      - ./web.conf:/web.conf:ro
      - ./passwd:/passwd:ro
      - ./data:/data
      - ../media:/media:ro
  db:
    image: localhost/db:1
secrets:
  password: {file: site/password}
  token: {environment: TOKEN}
`

// keptFiles returns a project in which every text that must stay in the cluster contains "hidden".
func keptFiles() map[string]string {
	return map[string]string{
		"compose.yaml":    keptCompose,
		".env":            "TZ=UTC\nTOKEN=hidden-token\n",
		"web.env":         "LEVEL=info\n",
		"web.conf":        "upstream db\n",
		"passwd":          "hidden-users",
		"site/index.html": "one\n",
		"site/old.html":   "old\n",
		"site/logo.png":   "\x00logo",
		"site/large.txt":  strings.Repeat("x", keptproject.MaxProjectFile+1),
		"site/password":   "hidden-password",
		"site/tls.key":    "-----BEGIN PRIVATE KEY-----\nhidden",
		"photos/a.jpg":    "\x00photo",
		"data/app.conf":   "one\n",
		"data/app.db":     "\x00rows",
		"notes.txt":       "hidden, because no service uses it",
	}
}

// projectCluster is a master on which the laptop first has deployed keptFiles as the app home.
type projectCluster struct {
	*featuretest.Cluster
	t     *testing.T
	url   string
	first checkout
}

// checkout is a project directory on a laptop of its own.
type checkout struct {
	*bench
	path string
}

func startProjectCluster(t *testing.T) *projectCluster {
	t.Parallel()
	c := &projectCluster{Cluster: featuretest.Start(t, editor.Serve, volume.Serve, appexport.Serve), t: t}
	c.url = c.listen(func(*rest.HandlerOptions) {})
	c.first = c.checkout("home")
	for name, text := range keptFiles() {
		c.first.save(name, text)
	}
	c.Must(os.Chmod(c.first.path+"/passwd", 0o600))
	c.Must(os.Chmod(c.first.path+"/site/password", 0o600))
	c.first.deploy("revision 1")
	return c
}

// listen starts a server that accepts uploads, and returns its URL.
func (c *projectCluster) listen(change func(*rest.HandlerOptions)) string {
	server := httptest.NewUnstartedServer(c.Handler(change, func(o *rest.HandlerOptions) {
		o.Uploads = deploy.NewReader([]string{"piccolo", "read-upload"}, filepath.Join(c.t.TempDir(), "upload"))
	}))
	server.Listener = tls.NewListener(server.Listener, c.Main.ServerTLS())
	server.Start()
	c.t.Cleanup(server.Close)
	return "https://" + server.Listener.Addr().String()
}

func (c *projectCluster) checkout(name string) checkout {
	b := newBench(c.t)
	b.expect("login "+c.url+" --token "+c.Token.Reveal(), 0, "Logged in", "")
	return checkout{bench: b, path: filepath.Join(b.dir, name)}
}

func (c *projectCluster) fetch() checkout {
	c.t.Helper()
	second := c.checkout("copy")
	second.expect("app fetch home "+second.path, 0, "site/logo.png (not a text file)", "")
	return second
}

func (c checkout) save(name, text string) {
	c.t.Helper()
	path := filepath.Join(c.path, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		c.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		c.t.Fatal(err)
	}
}

func (c checkout) wantFile(name, want string) {
	c.t.Helper()
	if got, err := os.ReadFile(filepath.Join(c.path, name)); string(got) != want {
		c.t.Errorf("%s = %q (%v), want %q", name, got, err, want)
	}
}

// deploy expects a deploy that undoes nothing.
func (c checkout) deploy(want string) {
	c.t.Helper()
	c.expect("deploy -d "+c.path, 0, want, "")
	if strings.Contains(c.err.String(), "undoes") {
		c.t.Errorf("got %q, want no warning about an undone change", c.err.String())
	}
}

func (c *projectCluster) kept() deploy.KeptProject {
	c.t.Helper()
	kept, err := deploy.GetProject.Call(c.t.Context(), c.As(auth.RoleOperator, "home"), api.AppConfigQuery{App: "home"})
	c.Must(err)
	return kept
}

// edit sends files as the console's editor does, and checks the response.
func (c *projectCluster) edit(query string, files map[string]string, status int, want string) {
	c.t.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	for name, text := range files {
		c.Must(form.WriteField(name, text))
	}
	c.Must(form.Close())
	if !strings.Contains(query, "project=") {
		query += "&project=" + c.kept().Spec.ProjectID
	}
	r, err := http.NewRequestWithContext(c.t.Context(), "POST", c.url+"/api/v1/console/deploy?name=home"+query, &body)
	c.Must(err)
	r.Header.Set("Content-Type", form.FormDataContentType())
	r.Header.Set("Authorization", "Bearer "+c.Token.Reveal())
	config := c.ClientTLS(nil)
	config.NextProtos = nil // HTTP/1.1
	response, err := (&http.Transport{TLSClientConfig: config, DisableKeepAlives: true}).RoundTrip(r)
	c.Must(err)
	defer response.Body.Close()
	got, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != status || !strings.Contains(string(got), want) {
		c.t.Errorf("got %d %s (%v), want %d with %q", response.StatusCode, got, err, status, want)
	}
}

// wantDirectories checks the files that a new node would give to the service web.
func (c *projectCluster) wantDirectories(want map[string]string) {
	c.t.Helper()
	got := map[string]string{}
	for _, use := range c.kept().Spec.Service("web").Spec.Secrets {
		if !use.FromProject() {
			continue
		}
		f, err := c.Master.Apps().File(workload.KindSecret, use.Name)
		c.Must(err)
		plain, err := gzip.NewReader(bytes.NewReader(f.Content))
		c.Must(err)
		archive := tar.NewReader(plain)
		for h, err := archive.Next(); err != io.EOF; h, err = archive.Next() {
			c.Must(err)
			content, _ := io.ReadAll(archive)
			if h.Typeflag == tar.TypeReg {
				got[filepath.Join(".", use.Target+use.Fills, h.Name)] = string(content)
			}
			if h.Name == "password" && (h.Mode != 0o600 || h.Uid != 101) {
				c.t.Errorf("the password has mode %o and owner %d, want 600 and 101", h.Mode, h.Uid)
			}
		}
	}
	maps.DeleteFunc(want, func(name, _ string) bool { return !strings.Contains(name, "/") })
	if !maps.Equal(got, want) {
		c.t.Errorf("the directories have %.40q, want %.40q", got, want)
	}
}

func TestKeptProjectHasNoSecretsAndNeedsRights(t *testing.T) {
	c := startProjectCluster(t)
	text, err := json.Marshal(c.kept())
	if err != nil || strings.Contains(string(text), "hidden") || !strings.Contains(string(text), "upstream db") {
		t.Errorf("got %s (%v), want the configuration without secrets", text, err)
	}
	query := api.AppConfigQuery{App: "home"}
	_, err = deploy.GetProject.Call(t.Context(), c.As(auth.RoleViewer), query)
	c.WantError(err, api.KindDenied, "configs:read")
	_, err = deploy.GetProject.Call(t.Context(), c.As(auth.RoleOperator, "shop"), query)
	c.WantError(err, api.KindDenied, "shop")

	base := c.kept().Spec.FirstContents(workload.OwnPath("home", "data"))
	request := api.FileRequest{Name: "copy", File: api.FileContent{App: "home", Content: []byte{}, Base: base}}
	_, err = api.PutConfig.Call(t.Context(), c.As(auth.RoleAdmin), request)
	c.WantError(err, api.KindInvalid, "not a directory of the app's project")
	request.File.App = "shop"
	_, err = api.PutSecret.Call(t.Context(), c.As(auth.RoleOperator, "shop"), request)
	c.WantError(err, api.KindInvalid, "not a directory of the app's project")
}

func TestFetchNamesEveryDirectoryThatItLeavesOut(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("compose.yaml", strings.Replace(keptCompose, "- ./data:/data", "- ./data:/data\n      - ./uploads:/uploads\n      - /srv/videos:/videos", 1))
	for _, name := range strings.Split("abcdefghijkl", "") {
		c.first.save("photos/"+name+".jpg", "\x00photo")
	}
	c.first.deploy("revision 2")
	second := c.checkout("copy")
	second.expect("app fetch home "+second.path, 0, "more; use -o wide to list them", "")
	for _, want := range []string{
		"  data (what the services have written there)\n",
		"  uploads (what the services have written there)\n",
		"  /srv/videos (a path on the node)\n",
		"/media (a path on the node)\n",
	} {
		if got := second.out.String(); !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q", got, want)
		}
	}
}

func TestKeptProjectDeploysUnchangedFromEverywhere(t *testing.T) {
	c := startProjectCluster(t)
	want := c.kept()
	second := c.fetch()
	for where, deploy := range map[string]func(){
		"the original": func() { c.first.deploy("unchanged") },
		"a copy":       func() { second.deploy("unchanged") },
		"the console":  func() { c.edit("", map[string]string{"compose.yaml": keptCompose}, 200, "") },
	} {
		deploy()
		if got := c.kept(); got.Current != 1 || got.Spec.ProjectID != want.Spec.ProjectID {
			t.Fatalf("after a deploy from %s, got\n%+v %+v\nwant\n%+v %+v", where, got, got.Project, want, want.Project)
		}
	}
	c.first.expect("app fetch home "+c.first.path, 0, "has the files of app home", "")
}

func TestKeptProjectEditsPreserveTheOtherFiles(t *testing.T) {
	c := startProjectCluster(t)
	want := keptFiles()
	second := c.fetch()
	for _, name := range []string{"site/index.html", "photos/list.txt", "data/app.conf"} {
		second.save(name, "two\n")
		want[name] = "two\n"
	}
	c.Must(os.Remove(second.path + "/site/old.html"))
	delete(want, "site/old.html")
	second.expect("deploy -d --remove-files "+second.path, 2, "", "not all of its files were fetched")
	second.deploy("revision 2")
	second.deploy("unchanged")
	c.wantDirectories(want)

	edits := map[string]string{"site/index.html": "three\n", "site/sub/new.html": "new\n", "data/app.conf": "three\n"}
	c.edit("&dry_run=1", edits, 200, `-two\n+three`)
	c.edit("&delete=photos/list.txt", edits, 200, "")
	maps.Copy(want, edits)
	delete(want, "photos/list.txt")
	c.wantDirectories(want)
	c.fetch().deploy("unchanged")

	second.expect("app rollback home 1 -d", 0, "revision 4", "")
	restored := c.fetch()
	restored.wantFile("site/index.html", "one\n")
	restored.deploy("unchanged")
	restored.expect("deploy -d -p other "+restored.path, 2, "", "this fetched project lacks")
}

func TestKeptProjectRefusesBadEdits(t *testing.T) {
	c := startProjectCluster(t)
	stale := c.kept().Spec.ProjectID
	c.edit("", map[string]string{"compose.yaml": keptCompose + "# a comment\n"}, 200, "")
	want := c.kept().Spec.ProjectID
	c.edit("&project="+stale, map[string]string{"web.conf": "x"}, 409, "has changed since")
	c.edit("&delete=site/logo.png", nil, 400, "no text file")
	c.edit("&delete=web.conf", nil, 400, "not found")
	for message, files := range map[string]map[string]string{
		"too large":             {"web.conf": strings.Repeat("x", keptproject.MaxProjectFile+1)},
		"not a UTF-8 text file": {"web.conf": "\x00"},
		"inside the project":    {"../web.conf": "x"},
		"cannot be edited":      {"site/password": ""},
		"already in use":        {"web.conf/below": "x"},
		"is not used":           {"unused.conf": "x"},
		"cannot rename":         {"compose.yaml": "name: other\n" + keptCompose},
	} {
		c.edit("", files, 400, message)
	}
	if got := c.kept(); got.Current != 1 || got.Spec.ProjectID != want {
		t.Errorf("got revision %d with project %s, want 1 with %s", got.Current, got.Spec.ProjectID, want)
	}
}

func TestKeptProjectChangesAreNotUndoneSilently(t *testing.T) {
	c := startProjectCluster(t)
	first := c.first
	c.edit("", map[string]string{"web.conf": "phone\n", "web.env": "LEVEL=debug\n"}, 200, "")
	first.save("web.env", "LEVEL=warn\n")

	code := first.declineOnTerminal()
	first.want(1, code, "", "undoes the change to web.conf, web.env by "+c.kept().Project.Changed.By+" in the console on")

	first.expect("app fetch home "+first.path, 0, "web.conf: changed in the cluster", "")
	first.wantFile("web.conf", "upstream db\n")
	first.expect("app fetch home "+first.path+" --update", 0, "web.env: changed here and in the cluster", "")
	first.wantFile("web.conf", "phone\n")
	first.wantFile("web.env", "LEVEL=warn\n")

	first.expect("deploy -d "+first.path, 4, "", "undoes the change to web.env by")
	first.expect("deploy -d --yes "+first.path, 0, "revision 3", "undoes the change to web.env by")
	first.save("web.conf", "laptop\n")
	first.deploy("revision 4")

	second := c.fetch()
	second.save("web.conf", "second\n")
	second.deploy("revision 5")
	first.expect("deploy -d --yes "+first.path, 0, "revision 6", "undoes the change to web.conf by")

	c.Must(os.RemoveAll(filepath.Join(second.dir, ".config", "piccolo", "projects"))) // as in a fresh clone
	second.want(1, second.declineOnTerminal(), "", "undoes the change to web.conf by admin on")
	second.deploy("revision 7")
}

func TestKeptProjectWarnsBeforeRemovingBinaryFileAddedElsewhere(t *testing.T) {
	c := startProjectCluster(t)
	second := c.fetch()
	second.save("photos/b.jpg", "\x00new")
	second.deploy("revision 2")
	c.first.expect("app fetch home "+c.first.path+" --update", 0, "photos/b.jpg: missing here", "")
	c.first.want(1, c.first.declineOnTerminal(), "", "undoes the change to photos/b.jpg by")
}

// declineOnTerminal deploys, answers a question with no, and returns the exit code.
func (c checkout) declineOnTerminal() int {
	c.in = "n\n"
	c.err.Reset()
	a := c.app(&c.out)
	a.IsTerminal = func(any) bool { return true }
	return a.run(c.t.Context(), []string{"piccolo", "deploy", "-d", c.path})
}

func TestKeptProjectWarnsBeforeDroppingUnfetchedFiles(t *testing.T) {
	c := startProjectCluster(t)
	c.first.save("compose.yaml", "name: home\nservices: {web: {image: localhost/web:1, volumes: [./site:/site:ro]}}")
	c.first.deploy("revision 2")
	second := c.fetch()
	second.save("site/index.html", "two\n")
	c.Must(os.Remove(second.path + "/.piccolo-project.json"))
	const warning = "removes site/large.txt, site/logo.png"
	second.expect("deploy --dry-run "+second.path, 0, "site/logo.png", warning)

	c.Must(os.Remove(c.first.path + "/site/logo.png"))
	c.first.expect("deploy --dry-run "+c.first.path, 0, "site/logo.png", "this deploy removes site/logo.png")
	if got := c.first.err.String(); strings.Contains(got, "fetched") {
		t.Errorf("got %q, want no warning about a file that was deleted from the original", got)
	}
}
