package cli

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/appexport"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

const pinnedImage = "localhost/web:1@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

const leavingCompose = `services:
  web:
    image: ` + pinnedImage + `
    ports: ["8080:80"]
    deploy: {replicas: 2}
    hostname: "web-{{.Task.Slot}}"
    secrets: [password]
    volumes: [./site:/site:ro, ./web.conf:/etc/web.conf:ro]
    depends_on: {db: {condition: service_healthy}}
    x-piccolo: {secret_env: {TOKEN: token}}
  db:
    image: ` + pinnedImage + `
    restart: on-failure:3
    secrets: [password]
    x-piccolo: {probes: {ready: {tcp: 5432}}}
  dump:
    image: ` + pinnedImage + `
    x-piccolo: {rules: [{at: "0 3 * * *", do: run}]}
secrets:
  password: {external: true}
  token: {file: token}
`

const exportedCompose = `# Revision 1 of app blog, exported from Piccolo.
name: blog-TIME
services:
  db:
    depends_on:
      unpack:
        condition: service_completed_successfully
    image: IMAGE
    restart: on-failure:3
    volumes: ['./secrets/password:/run/secrets/password:ro']
  dump:
    depends_on:
      unpack:
        condition: service_completed_successfully
    deploy:
      replicas: 0
    image: IMAGE
    restart: "no"
  unpack:
    command: [sh, /export/unpack.sh]
    image: docker.io/library/debian:trixie-slim
    network_mode: none
    restart: "no"
    volumes: ['./unpack.sh:/export/unpack.sh:ro', './archives:/export/archives:ro', './files:/export/files', './secrets:/export/secrets']
  web:
    depends_on:
      db:
        condition: service_started
      unpack:
        condition: service_completed_successfully
    environment:
      TOKEN: "a$$b\n"
    hostname: web-1
    image: IMAGE
    ports: ['8080:80']
    restart: always
    volumes: ['./secrets/password:/run/secrets/password:ro', './files/site:/site:ro', './files/web.conf:/etc/web.conf:ro']
`

// deployBlog deploys an app without volumes, and returns an empty directory of its laptop.
func (c *projectCluster) deployBlog() (laptop checkout, parent string) {
	c.putSecret("password", "first")
	c.putSecret("unrelated", "hidden")
	laptop = c.checkout("blog")
	laptop.save("compose.yaml", leavingCompose)
	laptop.save("token", "a$b\n")
	laptop.save("web.conf", "upstream db\n")
	laptop.save("site/index.html", "one\n")
	laptop.save("site/.piccolo-deleted", "index.html") // the script must not act on it
	video := make([]byte, 3<<20)                       // in layers
	rand.Read(video)
	laptop.save("site/video", string(video))
	laptop.deploy("revision 1")
	return laptop, c.t.TempDir()
}

func (c *projectCluster) putSecret(name, text string) {
	request := api.FileRequest{Name: name, File: api.FileContent{Content: []byte(text)}}
	_, err := api.PutSecret.Call(c.t.Context(), c.As(auth.RoleAdmin), request)
	c.Must(err)
}

// unpack runs an export's script, as its first container would, and returns the output of a failure.
func (c checkout) unpack() string {
	if runtime.GOOS != "linux" {
		c.t.Skip("the script needs GNU tar")
	}
	if out, err := exec.Command("sh", filepath.Join(c.path, "unpack.sh")).CombinedOutput(); err != nil {
		return err.Error() + ": " + string(out)
	}
	return ""
}

func (c checkout) wantUnpacked(failure string) {
	c.t.Helper()
	if got := c.unpack(); (got == "") != (failure == "") || !strings.Contains(got, failure) {
		c.t.Errorf("the script failed with %q, want %q", got, failure)
	}
}

// TestExportWaitsForAStoppingApp: a broker saves its messages as it exits, which is after `app stop` has returned.
func TestExportWaitsForAStoppingApp(t *testing.T) {
	c := startProjectCluster(t)
	var hasExited atomic.Bool
	report := func(plan workload.Plan, r *workload.Report) {
		for _, i := range plan.Instances {
			s := workload.InstanceStatus{ID: i.ID, App: i.App, Service: i.Service, State: workload.StateRunning}
			if i.Stopped && hasExited.Load() {
				s.State = workload.StateStopped
				s.Halted = true
			}
			r.Instances = append(r.Instances, s)
		}
	}
	c.Main.Report(report)
	c.RunNode(func(*feature.Node) {})
	laptop := c.checkout("broker")
	laptop.save("compose.yaml", "services: {mqtt: {image: '"+pinnedImage+"'}}")
	laptop.deploy("revision 1")
	runtest.Until(t, "the broker runs", func() bool {
		instances := c.Master.Apps().Placed("broker")
		return len(instances) == 1 && instances[0].State.Runs()
	})
	laptop.expect("app stop broker", 0, "is stopping", "")

	exitOnceAwaited := op.WithProgress(t.Context(), func(op.Progress) {
		hasExited.Store(true)
		c.Main.Report(report)
	})
	admin := auth.Holder("admin", auth.Rights{Role: auth.RoleAdmin})
	contents, err := appexport.Describe.Run(exitOnceAwaited, c.Service.Router, admin, "broker")
	c.Must(err)
	instances := c.Master.Apps().Placed("broker")
	if !contents.Stopped || !instances[0].Halted {
		t.Errorf("the export began with stopped = %t and the instance %s, want both stopped",
			contents.Stopped, instances[0].State)
	}
}

func TestExportIsAProjectForDocker(t *testing.T) {
	c := startProjectCluster(t)
	laptop, parent := c.deployBlog()
	export := checkout{laptop.bench, parent + "/new"}
	laptop.expect("app export blog "+export.path, 0, "docker compose up -d", "")
	for _, want := range []string{
		"web has 1 replica instead of 2", "the probes of db do not run", "dump does not start",
		"The app still runs",
	} {
		if got := laptop.out.String(); !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q", got, want)
		}
	}
	text, err := os.ReadFile(export.path + "/compose.yaml")
	got := strings.ReplaceAll(regexp.MustCompile(`\d{8}-\d{6}`).ReplaceAllString(string(text), "TIME"), pinnedImage, "IMAGE")
	if got != exportedCompose {
		t.Errorf("got %v and\n%s\nwant\n%s", err, got, exportedCompose)
	}
	entries, err := os.ReadDir(export.path)
	c.Must(err)
	for _, e := range entries {
		if info, _ := e.Info(); info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %s, want access only for its owner", e.Name(), info.Mode())
		}
	}
	export.wantFile("secrets/password", "first")
	export.wantFile("files/web.conf", "upstream db\n")
	export.wantFile("original/web.conf", "upstream db\n")

	export.save("files/site/index.html", "mine\n")
	export.wantUnpacked("files/site already has files")
	export.wantFile("files/site/index.html", "mine\n")
	export.save("files/.unpacked/site.begun", "") // as after a power cut
	export.wantUnpacked("")
	export.wantFile("files/site/index.html", "one\n")
	original, _ := os.ReadFile(laptop.path + "/site/video")
	if video, err := os.ReadFile(export.path + "/files/site/video"); !bytes.Equal(video, original) {
		t.Errorf("the video has %d bytes (%v), want the %d of the original", len(video), err, len(original))
	}
	export.save("files/site/index.html", "edited\n")
	export.wantUnpacked("")
	export.wantFile("files/site/index.html", "edited\n")

	// After this rollback, the app uses another content than the one that the cluster stores under that name.
	c.putSecret("password", "second")
	laptop.expect("app rollback blog 1 -d", 0, "", "")
	export.path = parent + "/empty"
	c.Must(os.Mkdir(export.path, 0o755))
	laptop.expect("app export blog "+export.path, 0, "", "")
	export.wantFile("secrets/password", "first")
}

func TestExportNeverOverwritesOrHalfWrites(t *testing.T) {
	c := startProjectCluster(t)
	laptop := checkout{c.first.bench, t.TempDir()}
	laptop.save("full/compose.yaml", "mine")
	laptop.expect("app export home "+laptop.path+"/full", 4, "", "is not an empty directory")
	laptop.expect("app export home "+laptop.path+"/full/compose.yaml", 4, "", "is not an empty directory")
	laptop.expect("app export home "+laptop.path+"/no/such", 2, "", "cannot create")
	laptop.expect("app export nothing "+laptop.path+"/new", 3, "", "nothing")
	laptop.wantFile("full/compose.yaml", "mine")

	// The data is requested after all other parts have been written.
	url := c.listenFailing("/volumes/export")
	laptop.expect("login "+url+" --token "+c.Token.Reveal(), 0, "Logged in", "")
	laptop.expect("app export home "+laptop.path+"/new", 4, "", "the test's failure")
	if entries, err := os.ReadDir(laptop.path); len(entries) != 1 {
		t.Errorf("got %v, %v; want only the directory that was there", entries, err)
	}
}

func TestIncompleteExportSaysSoAndDoesNotStart(t *testing.T) {
	c := startProjectCluster(t) // no node runs, so none has the images or ./data
	export := checkout{c.first.bench, t.TempDir() + "/new"}
	export.expect("app export home "+export.path, 1, "Not exported:\n  image db:1: no reachable node has it", "")
	if got, want := export.out.String(), "  path ./data: no node has its current files"; !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant %q", got, want)
	}
	if got, want := export.out.String(), "/media, which web now mounts from the Docker host"; !strings.Contains(got, want) {
		t.Errorf("got\n%s\nwant %q", got, want)
	}
	export.wantFile("secrets/token", "hidden-token")
	export.wantUnpacked("The export lacks image db:1")
}

func TestEachPartOfAnExportNeedsItsOwnRight(t *testing.T) {
	c := startProjectCluster(t)
	c.deployBlog()
	operator := auth.Rights{Role: auth.RoleOperator}
	withExec := auth.Rights{Role: auth.RoleOperator, Exec: true}
	readSecret := func(rights auth.Rights, app, name string) (string, error) {
		var content strings.Builder
		r := appexport.SecretRequest{App: app, Name: name, To: &content}
		_, err := appexport.ReadSecret.Run(t.Context(), c.Service.Router, auth.Holder("ben", rights), r)
		return content.String(), err
	}
	if got, err := readSecret(withExec, "blog", "password"); got != "first" {
		t.Errorf("with the right to exec, got %q, %v; want the secret", got, err)
	}
	_, err := readSecret(operator, "blog", "password")
	c.WantError(err, api.KindDenied, "containers:exec")
	_, err = readSecret(withExec, "blog", "unrelated")
	c.WantError(err, api.KindNotFound, "no container of app blog")
	_, err = readSecret(withExec, "home", c.kept().Spec.Service("web").Spec.Secrets[0].Name)
	c.WantError(err, api.KindDenied, "host access")

	_, err = appexport.Describe.Run(t.Context(), c.Service.Router, auth.Holder("vera", auth.Rights{Role: auth.RoleViewer}), "blog")
	c.WantError(err, api.KindDenied, "configs:read")
	image := appexport.ImageRequest{App: "home", Image: "localhost/db:1", To: io.Discard}
	_, err = appexport.ReadImage.Run(t.Context(), c.Service.Router, auth.Holder("ben", withExec), image)
	c.WantError(err, api.KindDenied, "images:read")
	_, err = appexport.ReadImage.Run(t.Context(), c.Service.Router, auth.Node(c.Join("attic").ID, topology.RoleSub), image)
	c.WantError(err, api.KindDenied, "apps:read")
}

// listenFailing starts a server that fails the requests whose path has a suffix, and returns its URL.
func (c *projectCluster) listenFailing(suffix string) string {
	handler := c.Handler()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, suffix) {
			handler.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusConflict)
		_, _ = io.WriteString(w, `{"kind":"conflict","status":409,"title":"Conflict","detail":"the test's failure"}`)
	}))
	server.Listener = tls.NewListener(server.Listener, c.Main.ServerTLS())
	server.Start()
	c.t.Cleanup(server.Close)
	return "https://" + server.Listener.Addr().String()
}
