//go:build lab && long

package console

import (
	"fmt"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/scripts/lab"
)

// The test needs Debian's docker-registry, from `scripts/deps deploy`.
func TestRegistryLoginIsAddedAndChanged(t *testing.T) {
	needsBoards(t)
	c := start(t, 1)
	master, registry := c.lab.Board(1), c.lab.Add(lab.Options{Base: "host"})
	hash, err := bcrypt.GenerateFromPassword([]byte("open sesame"), bcrypt.MinCost)
	c.must(err)
	registry.WriteFile("/root/htpasswd", "anna:"+string(hash)+"\n")
	registry.WriteFile("/root/registry.yml", registryConfig+"auth: {htpasswd: {realm: lab, path: /root/htpasswd}}\n")
	registry.Spawn("docker-registry", "serve", "/root/registry.yml")
	registry.Load()
	host, secret := registry.Address()+":5000", "registry-"+registry.Address()+"_5000"
	image := host + "/worker:stable"
	master.Exec("mkdir", "-p", "/etc/containers/registries.conf.d")
	master.WriteFile("/etc/containers/registries.conf.d/lab.conf",
		fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	master.StopPodman() // it has already read its configuration
	master.StartPodman()
	push := func(version string) {
		registry.WriteFile("/root/Containerfile", "FROM localhost/worker:1\nENV VERSION="+version+"\n")
		registry.Exec("mkdir", "-p", "/root/empty")
		registry.Exec("podman", "build", "--format=docker", "-t", "next", "-f", "/root/Containerfile", "/root/empty")
		registry.Exec("podman", "push", "-q", "--tls-verify=false", "--creds", "anna:open sesame", "next", image)
	}
	push("1")

	b := c.as(auth.RoleAdmin)
	b.open("#/deploy")
	b.fill(pasteField, fmt.Sprintf("{name: shop, services: {web: {image: %q, deploy: {update_config: {monitor: 1s}}}}}", image))
	b.click("Show the plan")
	b.click("Deploy shop")
	b.waitText("the registry's login in Secrets")
	b.check("app-no-login")

	b.click("Secrets")
	b.click("Add a secret")
	b.waitInDialog("registry-HOST")
	b.fill("Name", secret)
	b.fill("Content", "anna:open sesame\n") // as from a file, or after Enter
	b.click("Add a secret")
	b.waitText("Stored secret "+secret, "image pulls")
	b.check("secrets-login")
	b.open("#/apps/shop")
	b.waitText("App shop is running")

	changeLogin := func(login string) {
		b.open("#/secrets")
		b.click("Change secret " + secret)
		b.fill("Content", login)
		b.click("Change")
		b.waitText("Stored secret " + secret)
	}
	update := func() {
		b.open("#/images?check")
		b.click("Update shop/web")
		b.click("Update")
		b.waitNoDialog()
	}
	push("2")
	changeLogin("anna:mistyped")
	update()
	b.waitText("Update failed", "access denied")
	b.check("images-wrong-login")

	changeLogin("anna:open sesame")
	update()
	c.waitInContainer("shop-web", `tr "\0" "\n" <environ | sed -n s/^VERSION=//p`, "2")
	b.open("#/images?check")
	b.waitText("1 current")
	changeLogin("anna:expired")
	b.open("#/images?check")
	b.waitText("Cannot check some images at "+host, "access denied")
}
