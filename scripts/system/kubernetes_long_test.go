//go:build lab && long

package system

import (
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// probedApp has two nginx replicas and PostgreSQL on board2. PostgreSQL does not run as root, and needs its secret for
// every start.
const probedApp = `
name: probed
services:
  web:
    image: localhost/real:1
    command: [nginx, -g, "daemon off;"]
    hostname: "web{{.Task.Slot}}"
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    ports: ["8088:80"]
    deploy: {replicas: 2}
    x-piccolo:
      pin: board2
      probes: {live: {tcp: 80}, ready: {http: 80/ready, interval: 1s, start_period: 1m}}
  db:
    image: localhost/real:1
    user: postgres
    command:
      - sh
      - -ec
      - |
        printenv PGPASSWORD >/tmp/password
        test -s /data/PG_VERSION || initdb -D /data --pwfile=/tmp/password --auth=scram-sha-256
        exec postgres -D /data -k /tmp
    volumes: [{type: volume, source: d, target: /data, volume: {subpath: pg/17}}]
    x-piccolo:
      pin: board2
      secret_env: {PGPASSWORD: password}
      probes: {ready: {command: [psql, -h, 127.0.0.1, -c, select], interval: 2s, start_period: 2m}}
volumes: {d: {}}
configs:
  nginx:
    content: |
      events {}
      http { server {
        location = /ready { if (-f /tmp/busy) { return 503; } return 200; }
        location / { return 200 $$hostname; }
      } }
`

// TestFromKubernetes runs the converted chart in testdata/iot, and the features that converted files rely on.
func TestFromKubernetes(t *testing.T) {
	manifests, err := exec.Command("helm", "template", "iot", "../../testdata/iot").Output()
	if err != nil {
		t.Fatalf("helm template: %v; docs/dev/testing.md says how to install Helm", err)
	}
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	if out, err := exec.Command("cp", strings.TrimSpace(string(archive)), onBoard(f.Board(1), "/root/real.tar")).CombinedOutput(); err != nil {
		t.Fatalf("copy the image: %v: %s", err, out)
	}
	f.enrol(1)
	f.piccolo(f.Board(1), ok(), "image push /root/real.tar")
	t.Run("chart", func(t *testing.T) { convertedChart(f.cluster.with(t), string(manifests)) })
	t.Run("subpaths", func(t *testing.T) { createdSubpaths(f.cluster.with(t)) })
	t.Run("offline", func(t *testing.T) { probesAndSecretsOffline(f.cluster.with(t)) })
}

func convertedChart(c *cluster, manifests string) {
	master := c.Board(1)
	c.expectWith(master, manifests, fails(2, "piccolo convert"), "piccolo", "deploy", "-f", "-")
	file := c.expectWith(master, manifests, ok(), "piccolo", "convert", "-p", "iot", "-").Out
	c.piccolo(master, ok(), "address add "+sharedAddress)
	c.expectWith(master, "hunter2", ok(), "piccolo", "secret", "create", "iot.db.password", "-")
	c.deployText("iot", file)
	get := c.website("iot.example.org")
	c.Eventually(recovery, "the message is in PostgreSQL", func() error {
		if err := c.publish(c.t.Context(), "sensors/roof", 7); err != nil {
			return err
		}
		if count, err := get(c.t.Context(), "/count"); count != "1\n" {
			return fmt.Errorf("got %q, %v", count, err)
		}
		return nil
	})
}

// deployText deploys a Compose file and waits until its app runs.
func (c *cluster) deployText(app, file string) {
	c.t.Helper()
	c.expectWith(c.Board(1), file, ok(), "piccolo", "deploy", "-d", "-f", "-")
	c.Eventually(recovery, app+" is running", func() error {
		for line := range strings.Lines(c.Board(1).Do("piccolo", "app", "ls").Out) {
			if strings.HasPrefix(line, app+" ") && strings.Contains(line, " Running ") {
				return nil
			}
		}
		return fmt.Errorf("%s", c.Board(1).Do("piccolo", "app", "show", app).Out)
	})
}

// createdSubpaths uses a protected volume, which Podman must mount first, as it does one on a file server.
func createdSubpaths(c *cluster) {
	const file = `
name: parts
services:
  user:
    image: localhost/real:1
    init: true
    user: "1000"
    command: [sh, -ec, "ln -sfn /tmp /data/link; exec sleep 3600"]
    volumes: [{type: volume, source: d, target: /data, volume: {subpath: %s}}]
volumes: {d: {x-piccolo: {copies: 0, size: 64m}}}
`
	c.deployText("parts", fmt.Sprintf(file, "a"))
	c.expectWith(c.Board(1), fmt.Sprintf(file, "a/link/b"), fails(4, "symbolic link"), "piccolo", "deploy", "-f", "-")
}

func probesAndSecretsOffline(c *cluster) {
	master, sub := c.Board(1), c.Board(2)
	c.expectWith(master, "hunter2", ok(), "piccolo", "secret", "create", "password", "-")
	c.deployText("probed", probedApp)
	c.expectWith(master, "a\x00b", fails(2, "NUL"), "piccolo", "secret", "create", "password", "-")
	if out := master.Exec("sh", "-ec", "piccolo app config probed; piccolo app history probed -o json"); strings.Contains(out, "hunter2") {
		c.t.Errorf("the secret is shown:\n%s", out)
	}
	master.PowerCut()
	c.offline(sub)

	inside := func(instance, command string) []string {
		return []string{"sh", "-c", "podman exec $(podman ps -qf name=probed-" + instance + ") " + command}
	}
	servedBy := func(want map[string]bool) {
		c.t.Helper()
		c.Eventually(recovery, fmt.Sprint("requests reach ", want), func() error {
			got := map[string]bool{}
			out := c.Switch().Do("sh", "-c", "for n in $(seq 30); do curl -s --noproxy '*' -m 2 http://"+sub.Address()+":8088/; echo; done").Out
			for line := range strings.Lines(out) {
				got[strings.TrimSpace(line)] = true
			}
			if !maps.Equal(got, want) {
				return fmt.Errorf("got %v", got)
			}
			return nil
		})
	}
	runs := func() string {
		return sub.Exec("podman", "ps", "-f", "name=probed", "--sort", "names", "--format", "{{.ID}} {{.StartedAt}}")
	}
	before := runs()
	sub.Exec(inside("web-1", "touch /tmp/busy")...)
	servedBy(map[string]bool{"web2": true})
	sub.Exec(inside("web-1", "rm /tmp/busy")...)
	servedBy(map[string]bool{"web1": true, "web2": true})
	if after := runs(); after != before {
		c.t.Errorf("a container was restarted:\n%s\nbefore:\n%s", after, before)
	}

	// Without its container, the variable can come only from the node's encrypted copy.
	sub.Exec("sh", "-ec", "systemctl stop piccolo; podman rm -f $(podman ps -qf name=probed-db)")
	sub.Sync()
	sub.PowerCut()
	sub.Start()
	c.Eventually(recovery, "PostgreSQL accepts its password", func() error {
		_, err := sub.TryExec(c.t.Context(), inside("db", "psql -h 127.0.0.1 -c select")...)
		return err
	})
}
