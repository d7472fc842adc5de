//go:build lab && long

package system

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// pods has a StatefulSet with an init container, a sidecar and a protected claim, each used by another user, and a
// Deployment whose init container replaces a directory of the image. Its argument is the release.
const pods = `
{apiVersion: v1, kind: ConfigMap, metadata: {name: site}, data: {site: "server { listen 80; root /var/www/html; }"}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: q}
spec:
  volumeClaimTemplates: [{metadata: {name: data}, spec: {storageClassName: longhorn}}]
  template:
    spec:
      terminationGracePeriodSeconds: 5
      securityContext: {runAsUser: 1000, fsGroup: 2000}
      volumes: [{name: w, emptyDir: {}}]
      initContainers:
        - name: fill
          image: localhost/real:1
          securityContext: {runAsUser: 0}
          command: [sh, -ec, "mkdir /out/once; echo $HOSTNAME-%[1]d >/out/page"]
          volumeMounts: [{name: w, mountPath: /out}]
      containers:
        - name: q
          image: localhost/real:1
          command: [sh, -ec, "touch /srv/main; cat /srv/page >>/var/log/$HOSTNAME; sync /var/log/* /var/log; trap exit TERM; sleep 3600 & wait"]
          lifecycle: {preStop: {exec: {command: [sh, -c, "echo stop >>/var/log/$HOSTNAME"]}}}
          volumeMounts: [{name: w, mountPath: /srv}, {name: data, mountPath: /var/log}]
        - name: side
          image: localhost/real:1
          securityContext: {runAsUser: 1001}
          command: [sh, -ec, "touch /w/side; trap exit TERM; sleep 3600 & wait"]
          volumeMounts: [{name: w, mountPath: /w}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    spec:
      volumes: [{name: html, emptyDir: {}}, {name: site, configMap: {name: site}}]
      initContainers:
        - name: fill
          image: localhost/real:1
          securityContext: {runAsUser: 1000}
          command: [sh, -ec, "mkdir /out/www/once; cp /var/www/html/* /out/www; echo %[1]d >/out/www/index.html"]
          volumeMounts: [{name: html, mountPath: /out/www, subPath: www}]
      containers:
        - name: web
          image: localhost/real:1
          command: [nginx, -g, "daemon off;"]
          volumeMounts: [{name: html, mountPath: /var/www/html, subPath: www}, {name: site, mountPath: /etc/nginx/sites-enabled}]
`

// hooked has a pre_start hook that gives an empty volume to the service's user, and one that writes to an anonymous volume.
// Its arguments are further commands for the pre_start and post_start hooks.
const hooked = `
name: hooked
services:
  app:
    image: localhost/real:1
    init: true
    user: "1000"
    command: [sh, -ec, "touch /srv/mine; exec sleep 3600"]
    volumes: [data:/srv, /anonymous]
    stop_grace_period: 2s
    pre_start:
      - {command: chown 1000 /srv, user: root}
      - {command: [sh, -ec, "echo step >>/anonymous/log; %s"], user: root}
    post_start: [{command: [sh, -ec, "echo post >>/anonymous/log; %s"], user: root, privileged: true}]
    pre_stop: [{command: [sh, -c, "echo flushing; sleep 3600"]}]
volumes: {data: {}}
`

// TestConvertedPods runs converted pods through an update, a drain and a failover, and Compose's hooks through failures.
func TestConvertedPods(t *testing.T) {
	archive, err := exec.Command("../lab/images", "real").Output()
	if err != nil {
		t.Fatalf("scripts/lab/images real: %v", err)
	}
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie", DataMB: 4096}), t: t}}
	if out, err := exec.Command("cp", strings.TrimSpace(string(archive)), onBoard(f.Board(1), "/root/real.tar")).CombinedOutput(); err != nil {
		t.Fatalf("copy the image: %v: %s", err, out)
	}
	f.enrol(1)
	t.Cleanup(f.explain)
	f.piccolo(f.Board(1), ok(), "image push /root/real.tar")
	t.Run("hooks", func(t *testing.T) { composeHooks(f.cluster.with(t)) })
	t.Run("pods", func(t *testing.T) { podsKeepGuarantees(f.cluster.with(t)) })
}

// printsInside waits until a command in a service prints the given words.
func (c *cluster) printsInside(service, command, want string) {
	c.t.Helper()
	c.Eventually(databaseTime, service+": "+command, func() error {
		out := c.Board(1).Do("piccolo", "exec", service, "--", "sh", "-c", command)
		if got := strings.Join(strings.Fields(out.Out), " "); got != want {
			return fmt.Errorf("got %q, want %q: %s", got, want, out.Err)
		}
		return nil
	})
}

func composeHooks(c *cluster) {
	master := c.Board(1)
	deploy := func(step, post string, want expectation) {
		c.t.Helper()
		c.expectWith(master, fmt.Sprintf(hooked, step, post), want, "piccolo", "deploy", "-f", "-")
	}
	deploy("true", "grep -q 'CapEff:.0*1ff' /proc/self/status", ok())
	for _, b := range c.Boards() {
		b.Exec("systemctl", "restart", "piccolo")
	}
	c.states(ready, isReady, c.Boards()...)
	c.printsInside("hooked/app", "cat /anonymous/log; ls /srv", "step post mine")
	deploy("echo no such table; exit 3", "true", fails(4, "pre_start hook 2 exited with code 3: no such table"))
	deploy("true", "echo refused; exit 2", fails(4, "post_start hook 1 exited with code 2: refused"))
	c.shows(master, "events", "pre_stop hook 1 timed out: flushing")
	c.piccolo(master, ok(), "app rm hooked --yes")
}

func podsKeepGuarantees(c *cluster) {
	master, sub := c.Board(1), c.Board(2)
	release := func(n int) {
		file := c.expectWith(master, fmt.Sprintf(pods, n), ok(), "piccolo", "convert", "-p", "pods", "-").Out
		c.expectWith(master, strings.Replace(file, "copies: 1", "copies: 1\n      size: 64m", 1), ok(), "piccolo", "deploy", "-f", "-")
	}
	check := func(release, history string) {
		c.t.Helper()
		c.printsInside("pods/q", "cd /var/log; ls; stat -c %g q-0; cat q-0", "q-0 2000 "+history)
		c.printsInside("pods/q-side", "hostname; ls /w", "q-0 main once page side")
		c.printsInside("pods/web", "ls /etc/nginx/sites-enabled; curl -s --noproxy '*' http://127.0.0.1/", "site "+release)
	}
	copied := func() { c.shows(master, "volume ls pods", `protected, copies: board. .current.`) } // also on the only master
	release(1)
	check("1", "q-0-1")
	release(2)
	history := "q-0-1 stop q-0-2"
	check("2", history)
	for _, b := range []*lab.Board{sub, master} { // everything moves at least once, and ends on the sub
		copied()
		if c.where("pods", "q")[0] == b.Name {
			history += " stop q-0-2"
		}
		c.piccolo(master, ok(), "node drain --wait "+b.Name)
		check("2", history)
		c.Eventually(ready, b.Name+" has no scratch volume", func() error {
			if left := b.Exec("podman", "volume", "ls", "-q"); strings.Contains(left, "piccolo_scratch_") {
				return fmt.Errorf("it has %s", left)
			}
			return nil
		})
		c.piccolo(master, ok(), "node resume "+b.Name)
	}
	c.shows(master, "volume ls pods", ` protected`)
	sub.PowerCut()
	check("2", history+" q-0-2")
}
