//go:build lab && long

package system

import (
	"fmt"
	"regexp"
	"slices"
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

// TestSilentDamageFromPowerCut cuts the power between a pull and the sync, and leaves an image whose script is empty.
func TestSilentDamageFromPowerCut(t *testing.T) {
	l := lab.Up(t, 1, lab.Options{Base: "trixie"})
	c, b, server := &cluster{Lab: l, t: t}, l.Board(1), l.Add(lab.Options{Base: "host"})
	t.Cleanup(c.explain)
	server.WriteFile("/root/registry.yml", registryConfig)
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	host := server.Address() + ":5000"
	server.Exec("sh", "-ec", `mkdir -p /root/image/root; cd /root/image; cp --parents /bin/sh /bin/sleep $(ldd /bin/sh | grep -o '/[^ ]*') root
		echo 'echo started; exec sleep 1000' >root/start.sh; head -c 100000000 /dev/zero >data
		printf 'FROM scratch\nCOPY root /\nCOPY data /\n' >Containerfile; podman build -q -t next .; podman push -q --tls-verify=false next $0/web`, host)
	b.Do("systemctl", "is-system-running", "--wait")
	b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	b.WriteFile("/root/compose.yaml", "name: shop\nservices:\n  web:\n    image: "+host+"/web\n    entrypoint: [sh, /start.sh]\n")
	b.Exec("piccolo", "init")
	// The daemon is frozen while Podman unpacks the large layer.
	b.Exec("timeout", "120", "sh", "-ec", `cd /var/lib/containers/storage/overlay; piccolo deploy -d -f /root/compose.yaml
		until [ -s */diff/start.sh ]; do :; done; systemctl kill --signal STOP piccolo
		until [ -n "$(podman images -q)" ]; do :; done; truncate -s 0 */diff/start.sh; sync -f .`)
	b.Sync()
	b.PowerCut()
	b.Start()
	c.Eventually(recovery, "the script runs, and its image is synced", func() error {
		_, err := b.TryExec(t.Context(), "sh", "-ec", `podman logs --latest | grep started; [ -z "$(ls $0/images/pulls)" ]`, dataDir)
		return err
	})
}

// TestLayerIsPulledOnce: the boards of a replicated service download its layer from the registry once, also in an update.
func TestLayerIsPulledOnce(t *testing.T) {
	l := lab.Up(t, 2, lab.Options{Base: "trixie"})
	l.Add(lab.Options{Base: "bookworm"})
	c, master, boards := &cluster{Lab: l, t: t}, l.Board(1), slices.Clone(l.Boards())
	server := l.Add(lab.Options{Base: "host"})
	server.WriteFile("/root/registry.yml", registryConfig)
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	server.Load()
	host := server.Address() + ":5000"
	for _, b := range boards {
		b.Do("systemctl", "is-system-running", "--wait")
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	}
	master.Exec("piccolo", "init")
	for _, b := range boards[1:] {
		b.Exec(strings.Fields(master.Exec("piccolo", "token", "create"))[:5]...)
	}
	c.states(ready, isReady, boards...)
	c.promoted(boards...)
	layers := regexp.MustCompile(`"GET /v2/web/blobs/\S+ HTTP/1.1" 200 20\d{6} `)
	deploy := func(tag string, replicas, wantDownloads int) {
		t.Helper()
		image := host + "/web:" + tag
		server.Exec("sh", "-ec", `mkdir -p /root/image; cd /root/image; head -c 20500000 /dev/urandom >data; `+
			`printf 'FROM localhost/web:1\nCOPY data /\n' >Containerfile; podman build -q --format docker -t next .; podman push -q --tls-verify=false next $0`, image)
		before := len(layers.FindAllString(server.Console(), -1))
		c.deploy(fmt.Sprintf("name: shop\nservices:\n  web:\n    image: %s\n    deploy: {replicas: %d, placement: {max_replicas_per_node: 1}}\n", image, replicas), ok("is running"))
		if got := len(layers.FindAllString(server.Console(), -1)) - before; got != wantDownloads {
			t.Errorf("%s: %d downloads of the layer, want %d", tag, got, wantDownloads)
		}
	}
	deploy("alone", 1, 1)
	for _, b := range boards {
		if cached := b.Exec("ls", dataDir+"/images/blobs"); cached != "" {
			t.Errorf("%s caches layers that no other board needs: %s", b.Name, cached)
		}
	}
	c.piccolo(master, ok(), "app rm shop --yes")
	deploy("first", 3, 1)
	deploy("update", 3, 1)
	master.WriteFile("/etc/containers/policy.json", `{"default":[{"type":"insecureAcceptAnything"}],"transports":{"docker":{"example.org":[{"type":"reject"}]}}}`)
	deploy("policy", 3, 2)
	c.piccolo(master, ok(), "app rollback shop")
}
