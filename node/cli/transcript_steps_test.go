package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/podman/podmantest"
	"piccolo.io/piccolo/topology"
)

const transcriptProject = `services:
  web:
    image: localhost/web:1
    ports: ["8080:80"]
    environment:
      GREETING: ${GREETING}
    deploy:
      update_config: {monitor: 100ms}
  db:
    image: localhost/db:1
    volumes: [pgdata:/data]
volumes:
  pgdata:
`

// household is a user's laptop and cluster.
type household struct {
	*transcript
	cluster *nodetest.Cluster
}

// TestEverydayCommandsMatchTranscripts uses a real cluster with a fake Podman. It has one node until the last chapter,
// so that a starved machine cannot make a node seem lost.
func TestEverydayCommandsMatchTranscripts(t *testing.T) {
	runtest.Slow(t)
	home, err := os.MkdirTemp("", "pt") // t.TempDir may be too long for a socket's path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(home) })
	h := household{
		transcript: &transcript{t: t, home: home, project: filepath.Join(home, "shop")},
		cluster:    nodetest.New(t, 1),
	}
	token, err := os.ReadFile(h.cluster.Init.AdminToken)
	h.must(err)
	h.write("../admin.token", string(token))
	h.write("../piccolo.yaml", "# nothing\n")
	h.write("compose.yaml", transcriptProject)
	h.write(".env", "GREETING=hello\n")
	h.provideImages(h.cluster.Master())

	h.chapter("1-first-deploy", h.firstDeploy)
	h.chapter("2-changes", h.changes)
	h.chapter("3-mistakes", h.mistakes)
	h.chapter("4-access-and-data", h.accessAndData)
	h.chapter("5-nodes", h.nodes)
	h.chapter("6-channels-and-ca", h.channelsAndCA)
}

// channelsAndCA adds channels on loopback, at a port on which nothing listens.
func (h household) channelsAndCA() {
	h.run("alert add phone ntfy http://127.0.0.1:1/topic")
	h.run("alert add phone ntfy http://127.0.0.1:1/other")
	h.run("alert add phone ntfy http://127.0.0.1:1/other --replace")
	h.run("alert add chat slack")
	h.run("alert add chat pigeon")
	h.write("../hook.txt", "not a URL\n")
	h.run("alert add chat slack --credentials ../hook.txt")
	h.write("../hook.txt", "http://127.0.0.1:1/hook\n")
	h.run("alert add chat slack --credentials ../hook.txt --ca missing")
	h.run("secret ls")
	h.run("alert add chat slack --credentials ../hook.txt")

	h.run("ca save")
	h.run("ca save")
	h.run("ca save compose.yaml")
	saved, err := os.ReadFile(filepath.Join(h.project, "ca.crt"))
	h.must(err)
	own, err := os.ReadFile(filepath.Join(filepath.Dir(h.cluster.Init.AdminToken), "ca.crt"))
	h.must(err)
	if string(saved) != string(own) {
		h.t.Errorf("ca save wrote %q, want the master's %q", saved, own)
	}
}

func (h household) provideImages(n *nodetest.Node) {
	for _, name := range []string{"localhost/web:1", "localhost/db:1"} {
		n.Podman.PutImage(podman.Image{Names: []string{name}})
	}
}

// web returns the running container of that service.
func (h household) web() podman.Container {
	h.t.Helper()
	for _, c := range h.cluster.Master().Podman.Containers() {
		if c.Labels[workload.LabelService] == "web" && c.PID != 0 {
			return c
		}
	}
	h.t.Fatal("got no running container of web, want one")
	return podman.Container{}
}

// listen gives web's container a socket table with one port.
func (h household) listen(port int) {
	dir := filepath.Join(h.cluster.Master().Podman.Root(), "proc", strconv.Itoa(h.web().PID), "net")
	table := fmt.Sprintf("sl local_address rem_address st\n0: 00000000:%04X 00000000:0000 0A\n", port)
	h.must(os.MkdirAll(dir, 0o755))
	h.must(os.WriteFile(filepath.Join(dir, "tcp"), []byte(table), 0o644))
}

// noProblems is the part of a status between whose lines the problems would be.
const noProblems = "up TIME\n\nAdvice:"

func (h household) firstDeploy() {
	h.run("status")
	h.run("login " + h.cluster.Init.API + " --token-file ../admin.token")
	h.read("context ls")
	h.read("app ls")
	h.read("up --dry-run")
	h.run("up")
	h.listen(80)
	h.read("up")
	h.read("status", "2, 2 running")
	h.read("app ls")
	h.read("app show")
	h.read("ps")
	h.cluster.Master().Talk.Write(h.web().ID, streamproto.LogLine{Time: time.Now(), Stream: "stdout", Text: "ready"})
	h.read("logs web")
	h.read("exec web -- exit 3")
	h.read("forecast")
}

func (h household) changes() {
	h.edit(".env", "hello", "welcome")
	h.read("up --dry-run")
	h.run("up")
	h.read("app history")
	h.read("app diff")
	h.run("rollback shop")
	h.read("app config")
	h.run("app fetch shop ../second")
	h.read("app fetch shop .")
	h.edit(".env", "welcome", "hello")
	h.read("app outdated")
	h.run("restart web")
	h.run("scale web=0")
	h.run("scale web=1")
	h.run("stop shop")
	h.wait("status", " 0 running")
	h.read("app ls")
	h.run("start shop")
}

func (h household) mistakes() {
	h.read("stauts")
	h.read("app show shpo")
	h.read("logs wbe")
	h.read("rollback shop 99")
	h.edit("compose.yaml", "ports:", "prots:")
	h.read("up")
	h.edit("compose.yaml", "prots:", "ports:")

	h.edit("compose.yaml", "8080:80", "8080:8080")
	h.run("up --detach")
	h.wait("up", "up to date")
	h.listen(80)
	h.read("up", "listens on port 80")
	h.read("status", "listens on port 80", "2, 2 running")
	h.read("app show", "listens on port 80")
	h.comment("The service begins to listen on port 8080.")
	h.listen(8080)
	h.read("status", noProblems)

	h.comment("Someone pauses the container with Podman, and later resumes it.")
	h.cluster.Master().Podman.Act(h.t, podmantest.Pause, h.web().ID, "")
	h.read("status", "paused outside Piccolo", "2, 1 running")
	h.read("app show", "paused outside Piccolo")
	h.cluster.Master().Podman.Act(h.t, podmantest.Unpause, h.web().ID, "")
	h.wait("status", noProblems)

	h.edit("compose.yaml", "web:1", "web:typo")
	h.run("up")
	h.read("status", "was rolled back", "2, 2 running")
	h.read("alert ls", "was rolled back")
	h.edit("compose.yaml", "web:typo", "web:1")
	h.run("up")
}

func (h household) accessAndData() {
	h.run("user add anna --role viewer")
	h.read("user ls")
	h.run("key create anna")
	h.read("key ls")
	h.read("key create bob")
	h.read("token create --admin")
	h.run("token create")
	h.write("../password", "correct horse")
	h.run("secret create mail ../password")
	h.read("secret ls")
	h.run("secret rm mail")
	h.read("volume ls")
	h.read("volume rm shop/pgdata --yes")
	h.read("backup target ls")
	h.read("backup status")
	h.read("backup now shop/pgdata")
	h.run("down shop --yes")
}

func (h household) nodes() {
	h.comment("The board pi2 joins, and gets the app wiki.")
	sub := h.cluster.Add("pi2")
	h.provideImages(sub)
	h.cluster.WaitStatus(sub, topology.StatusReady)
	h.write("../wiki/compose.yaml", `services: {wiki: {image: "localhost/web:1", x-piccolo: {pin: pi2}}}`)
	h.wait("up ../wiki", "up to date")
	h.read("node ls")
	h.run("node label pi2 room=attic")
	h.comment("pi2 loses power.")
	sub.Kill()
	h.read("status", "pi2 is lost", "wiki/wiki is down", "1, 0 running")
	h.read("node rm pi2")
	h.run("node rm pi2 --yes")
	h.read("status", "no node can run it")
}
