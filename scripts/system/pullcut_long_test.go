//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// TestPowerCutDuringPull deploys an image on a node that has the remains of an interrupted pull: layers whose files are empty.
func TestPowerCutDuringPull(t *testing.T) {
	const emptyAll, emptyContent = "find overlay -mindepth 2 -type f -exec truncate -s 0 {} +", "find overlay/*/diff -type f -exec truncate -s 0 {} +"
	const noImage = "; rm -r overlay-images/*/; echo [] >overlay-images/images.json"
	const tagged = "podman tag $0 localhost/other:1 localhost/other:2; "
	for _, base := range []string{"bookworm", "trixie"} {
		t.Run(base, func(t *testing.T) {
			l := lab.Up(t, 1, lab.Options{Base: base})
			c, b, server := &cluster{Lab: l, t: t}, l.Board(1), l.Add(lab.Options{Base: "host"})
			server.WriteFile("/root/registry.yml", registryConfig)
			server.Spawn("docker-registry", "serve", "/root/registry.yml")
			server.Load()
			host := server.Address() + ":5000"
			server.Exec("sh", "-ec", `mkdir /root/image; cd /root/image; printf 'FROM localhost/web:1\nCOPY Containerfile /\n' >Containerfile; podman build -q --format docker -t next .`)
			b.Do("systemctl", "is-system-running", "--wait")
			b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
			b.Exec("piccolo", "init")
			for i, damage := range []string{emptyAll + noImage, emptyAll, emptyContent, tagged + emptyAll, tagged + emptyContent} {
				image := fmt.Sprint(host, "/web", i) // a node verifies each image only once an hour
				digest := server.Exec("sh", "-ec", "podman push -q --tls-verify=false --digestfile /root/digest next "+image+"; cat /root/digest")
				b.Exec("sh", "-ec", "podman pull -q $0; cd /var/lib/containers/storage; "+damage+"; systemctl stop podman.service", image+"@"+strings.TrimSpace(digest))
				t.Log(damage)
				c.deploy(fmt.Sprintf(followingShop, "shop", image, ""), ok("is running"))
				if damage == tagged+emptyContent {
					b.Exec("podman", "image", "exists", "localhost/other:2")
				}
				c.piccolo(b, ok(), "app rm shop --yes")
				c.Eventually(ready, "the images are removed", func() error {
					_, err := b.TryExec(t.Context(), "podman", "rmi", "--all")
					return err
				})
			}
		})
	}
}
