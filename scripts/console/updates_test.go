//go:build lab && long

package console

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

const registryConfig = `version: 0.1
log: {level: error}
storage: {filesystem: {rootdirectory: /srv/registry}}
http: {addr: ":5000"}
`

// The test needs Debian's docker-registry, from `scripts/deps deploy`.
func TestOutdatedImagesAreUpdatedFromConsoleAndCommandLine(t *testing.T) {
	needsBoards(t)
	c := start(t, 1)
	master, registry := c.lab.Board(1), c.lab.Add(lab.Options{Base: "host"})
	registry.WriteFile("/root/registry.yml", registryConfig)
	registry.Spawn("docker-registry", "serve", "/root/registry.yml")
	registry.Load()
	host := registry.Address() + ":5000"
	image := host + "/web:stable"
	master.Exec("mkdir", "-p", "/etc/containers/registries.conf.d")
	master.WriteFile("/etc/containers/registries.conf.d/lab.conf",
		fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	master.StopPodman() // it has already read its configuration
	master.StartPodman()
	push := func(version string) {
		registry.WriteFile("/root/Containerfile", "FROM localhost/web:1\nENV VERSION="+version+"\n")
		registry.Exec("mkdir", "-p", "/root/empty")
		registry.Exec("podman", "build", "--format=docker", "-t", "next", "-f", "/root/Containerfile", "/root/empty")
		registry.Exec("podman", "push", "-q", "--tls-verify=false", "next", image)
	}
	downloads := func() int { return strings.Count(registry.Console(), "GET /v2/web/manifests/stable") }
	wantOutput := func(line string, code int, text string) {
		t.Helper()
		got := master.Do(strings.Fields(line)...)
		if got.Code != code || !strings.Contains(got.Out+got.Err, text) {
			t.Fatalf("%s: got %+v, want exit code %d and %q", line, got, code, text)
		}
	}
	waitRunning := func(app string, revision int) {
		t.Helper()
		c.eventually(fmt.Sprintf("revision %d of %s runs", revision, app), func() error {
			got, err := c.api.App(t.Context(), app)
			if err == nil && (got.Value.Revision != revision || got.Value.State != workload.AppRunning) {
				return fmt.Errorf("revision %d is %s", got.Value.Revision, got.Value.State)
			}
			return err
		})
	}

	push("1")
	service := fmt.Sprintf("{image: %q, stop_grace_period: 1s, deploy: {update_config: {monitor: 1s}}}", image)
	c.deploy(fmt.Sprintf("{name: shop, services: {api: %s, web: %[1]s}}", service))
	c.deploy(fmt.Sprintf("{name: blog, services: {web: %s}}", service))
	before := downloads()
	wantOutput("piccolo app outdated", 0, "Services: 3 current.")
	push("2")
	wantOutput("piccolo app outdated", 0, "Services: 3 outdated.")
	wantOutput("piccolo app update shop/web", 0, "revision 2")
	wantOutput("piccolo app update --all", 0, "Updated apps: 2.")
	if got := downloads() - before; got != 1 {
		t.Errorf("got %d manifest downloads by tag, want 1", got)
	}

	push("3")
	b := c.as(auth.RoleOperator)
	b.open("#/apps")
	b.click("Check for updates")
	b.waitText("3 outdated", "blog/web")
	b.check("")
	b.click("Update app shop")
	b.waitInDialog("shop/api, shop/web")
	b.click("Update app")
	b.waitNoDialog()
	waitRunning("shop", 4)
	b.waitText("revision 4")
	b.click("Update all outdated services")
	b.waitInDialog("newer images of blog/web.")
	b.click("Update all")
	b.waitNoDialog()
	waitRunning("blog", 3)
	b.click("Check for updates")
	b.waitText("3 current")

	registry.Unplug()
	wantOutput("piccolo app outdated", 5, "cannot check some images at "+host)
	b.click("Check for updates")
	b.waitText("Cannot check some images at " + host)
	b.check("")
}
