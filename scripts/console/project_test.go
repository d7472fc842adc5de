//go:build lab && long

package console

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

const homeCompose = `services:
  mosquitto:
    image: localhost/real:1
    command: [mosquitto, -c, /mosquitto/config/mosquitto.conf]
    volumes: [./mosquitto:/mosquitto/config]
    secrets: [password]
    deploy: {update_config: {monitor: 1s}}
  web:
    image: %s
    command: [nginx, -g, "daemon off;"]
    ports: ["${PORT}:80"]
    volumes: [./nginx.conf:/etc/nginx/nginx.conf:ro, ./site:/site:ro]
    deploy: {update_config: {monitor: 1s}}
secrets:
  password: {file: password.txt}
`

// homeLaptop runs shell scripts on the lab's switch, in a project's directory.
type homeLaptop struct {
	*cluster
	env []string
	dir string
}

func (c *cluster) homeLaptop(token, dir string) homeLaptop {
	c.t.Helper()
	bin, err := filepath.Abs(cmp.Or(os.Getenv("PICCOLO_BIN"), "../../bin/piccolo"))
	c.must(err)
	env := []string{"HOME=" + c.t.TempDir(), "PATH=" + filepath.Dir(bin) + ":" + os.Getenv("PATH")}
	l := homeLaptop{cluster: c, env: env, dir: dir}
	l.run("piccolo login " + c.urls[0] + " --token " + token)
	return l
}

func (l homeLaptop) run(script string, want ...string) string {
	l.t.Helper()
	cmd := exec.CommandContext(l.t.Context(), "nsenter", "--net="+l.switchNamespace(), "--", "sh", "-ec", script)
	cmd.Env, cmd.Dir = l.env, l.dir
	out, err := cmd.CombinedOutput()
	l.t.Logf("$ %s\n%s", script, out)
	l.must(err)
	for _, text := range want {
		if !strings.Contains(string(out), text) {
			l.t.Fatalf("%s: got %q, want %q", script, out, text)
		}
	}
	return string(out)
}

// routine is like run, for a deploy that must have no note, and no warning that is not wanted.
func (l homeLaptop) routine(script string, want ...string) {
	l.t.Helper()
	got := l.run(script, want...)
	warnings := strings.Count(strings.Join(want, ""), "Warning:")
	if strings.Contains(strings.ToLower(got), "note:") || strings.Count(got, "Warning:") != warnings {
		l.t.Errorf("%s: got %q, want no note and %d warnings", script, got, warnings)
	}
}

// nginxRegistry starts a registry. It returns the name of an image there, and a function that pushes a version of it.
func (c *cluster) nginxRegistry(archive string) (image string, push func(version string)) {
	master, registry := c.lab.Board(1), c.lab.Add(lab.Options{Base: "host"})
	registry.WriteFile("/root/registry.yml", registryConfig)
	registry.Spawn("docker-registry", "serve", "/root/registry.yml")
	c.must(exec.Command("cp", archive, fmt.Sprintf("/proc/%d/root/root/real.tar", registry.InitPID())).Run())
	registry.Exec("sh", "-ec", "podman load -qi /root/real.tar; rm /root/real.tar; mkdir /root/empty")
	host := registry.Address() + ":5000"
	master.Exec("mkdir", "-p", "/etc/containers/registries.conf.d")
	master.WriteFile("/etc/containers/registries.conf.d/lab.conf",
		fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	master.StopPodman() // it has already read its configuration
	master.StartPodman()
	image = host + "/nginx:stable"
	return image, func(version string) {
		registry.WriteFile("/root/Containerfile", "FROM localhost/real:1\nENV VERSION="+version+"\n")
		registry.Exec("podman", "build", "-q", "--format=docker", "-t", "next", "-f", "/root/Containerfile", "/root/empty")
		registry.Exec("podman", "push", "-q", "--tls-verify=false", "next", image)
	}
}

// editProjectFile replaces a text in a file of revision 1.
func (b *browser) editProjectFile(path, old, new string) {
	b.t.Helper()
	b.choose("File", path)
	field := path + " of revision 1"
	b.fill(field, strings.Replace(b.value(field), old, new, 1))
}

// The test needs Debian's docker-registry, from `scripts/deps deploy`.
func TestProjectIsSharedByTwoLaptopsAndAPhone(t *testing.T) {
	needsBoards(t)
	printed, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	archive := strings.TrimSpace(string(printed))
	c := start(t, 1)
	image, push := c.nginxRegistry(archive)
	push("1")
	token := c.key(auth.Rights{Role: auth.RoleAdmin})
	first := c.homeLaptop(token, c.projectFolder("home", map[string]string{
		"compose.yaml":             fmt.Sprintf(homeCompose, image),
		".env":                     "PORT=8080\n",
		"password.txt":             "hunter2",
		"mosquitto/mosquitto.conf": "listener 1883\nallow_anonymous false\n",
		"mosquitto/seed.db":        "\x00seed",
		"nginx.conf":               "events {}\nhttp { access_log off; server { listen 80; root /site; } }\n",
		"site/index.html":          "first page\n",
		"site/logo.png":            "\x00logo",
	}))
	const publish = "piccolo exec home/mosquitto -- mosquitto_pub -t door -m open"
	site := "curl -fsS --noproxy '*' --retry 5 --retry-all-errors 'http://" + c.lab.Board(1).Address() +
		":8081/{index.html,logo.png}'"
	first.run("piccolo image push "+archive+"; piccolo up", "App home is running")
	first.run("! "+publish, "not authorised")

	b := c.browser()
	b.view(phone, true)
	b.signInAs("anna", c.user("anna", auth.Rights{Role: auth.RoleOperator, Exec: true}))
	b.open("#/apps/home?tab=compose")
	b.editProjectFile("mosquitto/mosquitto.conf", "false", "true")
	b.editProjectFile(".env", "8080", "8081")
	b.click("Show the changes")
	const note = "./mosquitto is kept in the cluster"
	b.waitText("mosquitto/mosquitto.conf changed", "allow_anonymous true", "services.web.ports", note)
	b.check("app-edit-project")
	b.click("Deploy home")
	b.waitText("App home is running: revision 2")
	b.waitNoText(note)
	first.run(publish+"; "+site, "first page", "\x00logo")

	second := c.homeLaptop(token, t.TempDir())
	second.run("piccolo app fetch home", "password.txt (secret)", "site/logo.png")
	second.run("cat .env mosquitto/mosquitto.conf; ! grep -r hunter2 .", "PORT=8081", "allow_anonymous true")
	second.routine("piccolo up", "up to date: revision 2")
	second.routine("echo second page >site/index.html; piccolo up", "revision 3")
	second.run(site, "second page", "\x00logo")
	second.run("piccolo exec home/mosquitto -- cat /run/secrets/password /mosquitto/config/seed.db", "hunter2\x00seed")

	const undoes = "Warning: this deploy undoes the change to "
	first.run("! echo n | script -qec 'piccolo up' /dev/null", "anna in the console", "Nothing was changed")
	first.routine("piccolo up", undoes+".env, mosquitto/mosquitto.conf by", undoes+"site/index.html by", "revision 4")
	first.run("! "+publish, "not authorised")
	second.run("piccolo app fetch home --update", ".env: updated")
	second.routine("piccolo up", "up to date: revision 4")

	push("2")
	first.run("piccolo app outdated", "home/web", "1 outdated")
	first.routine("piccolo app update home/web", "revision 5")
	first.run("piccolo exec home/web -- sh -c 'echo version $VERSION'", "version 2")
	first.routine("piccolo up", "up to date: revision 5")
}

func TestEditorAddsAndDeletesFilesAndShowsThemAsText(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 1)
	b := c.as(auth.RoleAdmin)
	b.open("#/deploy")
	b.dropFiles(c.projectFolder("wiki", map[string]string{
		"compose.yaml": "services: {web: {image: 'localhost/worker:1', volumes: ['./pages:/pages'], " +
			"deploy: {update_config: {monitor: 1s}}}}",
		"pages/old.md": hostile,
	}))
	b.click("Deploy wiki")
	b.waitText("App wiki is running")
	b.click("Compose")
	b.choose("File", "pages/old.md")
	b.waitText("data-hostile")
	b.check("")
	b.click("Delete this file")
	b.click("Other files")
	b.fill("Path of a new file", "../outside.md")
	b.click("Add the file")
	b.click("Show the changes")
	b.waitRefusal(`"../outside.md" is not a path inside the project`)
	b.click("Delete this file")
	b.fill("Path of a new file", "pages/new.md")
	b.click("Add the file")
	b.fill("pages/new.md of revision 1", "new")
	b.click("Show the changes")
	b.waitText("Warnings", "that the project no longer has")
	b.check("app-edit-warning")
	b.click("Also remove old files: ./pages")
	b.waitText("to an old copy")
	b.check("")
	b.click("Deploy wiki")
	b.waitText("App wiki is running: revision 2")
	c.waitInContainer("wiki-web", "ls root/pages", "new.md")
	resolveFileConflicts(c, b)
}

// resolveFileConflicts edits a file that the service has also changed, once for each choice.
func resolveFileConflicts(c *cluster, b *browser) {
	for _, choice := range []struct{ button, edit, want string }{
		{button: "Overwrite the node’s files", edit: "first edit", want: "first edit"},
		{button: "Keep the node’s files", edit: "second edit", want: "from the service"},
	} {
		c.waitInContainer("wiki-web", "echo from the service | tee root/pages/new.md", "from the service")
		b.click("Compose")
		b.choose("File", "pages/new.md")
		b.fill(fmt.Sprint("pages/new.md of revision ", c.appStatus("wiki").Revision), choice.edit)
		b.click("Show the changes")
		b.waitRefusal("pages/new.md", "Keep the node’s version")
		b.check("app-edit-conflict")
		b.click(choice.button)
		b.click("Deploy wiki")
		b.waitNoText("Plan for wiki")
		b.waitText(fmt.Sprint("App wiki is running: revision ", c.appStatus("wiki").Revision))
		c.waitInContainer("wiki-web", "cat root/pages/new.md", choice.want)
	}
}
