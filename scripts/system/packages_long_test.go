//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// reinstall takes dpkg's upgrade path: it replaces the files, and runs the scripts that stop and restart services.
const reinstall = `rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] copy:/srv/debs ./' >/etc/apt/sources.list; apt-get -qq update
	DEBIAN_FRONTEND=noninteractive apt-get -qy install --reinstall podman conmon crun netavark aardvark-dns nftables systemd`

const siteOnEveryNode = `name: site
services:
  web: {image: "%s/web:1", ports: ["8000:8080"], stop_grace_period: 1s, deploy: {replicas: 3}}
`

// TestPackageUpgrade reinstalls the packages below a cluster on all its nodes at once, as unattended upgrades do. It then
// fails PostgreSQL over while the registry is off.
func TestPackageUpgrade(t *testing.T) {
	l := lab.Up(t, 3, lab.Options{Base: "trixie-ssh", DataMB: 4096})
	server := l.With(t).Add(lab.Options{Base: "host"}) // not one of l's boards
	registry := serveImages(t, l, server)
	for _, b := range l.Boards()[1:] { // its restart by the upgrade flushes all rules
		b.Exec("systemctl", "enable", "--now", "nftables")
	}
	m := startMirroredFrom(t, l, 3, "{x-piccolo: {copies: 1}}", registry+"/real:1")
	m.deploy(fmt.Sprintf(siteOnEveryNode, registry), ok("3 of 3 instances are ready"))
	m.siteAnswers(l.Boards())
	writer, mirror := m.roles()
	before, err := m.client.Await(t.Context(), databaseTime)
	m.must(err)

	errs := make([]error, len(l.Boards()))
	var upgrades sync.WaitGroup
	for i, b := range l.Boards() {
		upgrades.Go(func() { _, errs[i] = b.TryExec(t.Context(), "sh", "-ec", reinstall) })
	}
	upgrades.Wait()
	m.must(errors.Join(errs...))
	began := time.Now()
	for _, b := range l.Boards() { // only a working Podman can restart it
		b.Exec("sh", "-ec", "kill -9 $(podman inspect -f '{{.State.Pid}}' $(podman ps -qf name=site-web))")
	}
	for _, b := range l.Boards() {
		m.prints(b, "running", "systemctl is-active podman.socket && podman ps -f name=site-web --format '{{.State}}'")
	}
	m.states(ready, isReady, l.Boards()...)
	m.siteAnswers(l.Boards())
	t.Logf("the site answers %s after the upgrade: %q", time.Since(began).Round(time.Second), m.repairs())
	m.check("the upgrade", false)
	after, err := m.client.Await(t.Context(), databaseTime)
	m.must(err)
	if after.Server != before.Server {
		t.Errorf("PostgreSQL was restarted: %+v became %+v", before.Server, after.Server)
	}
	m.roles()
	m.prints(m.master, "", "! piccolo alert ls -o json | grep -E 'Repair/|PodmanDown|AppDown'")

	server.PowerCut()
	writer.PowerCut()
	m.master = mirror
	m.commitsOn(mirror)
	m.check("the failover", false)
	m.siteAnswers(slices.DeleteFunc(slices.Clone(l.Boards()), func(b *lab.Board) bool { return b.Name == writer.Name }))
	writer.Start()
	m.roles()
	m.siteAnswers(l.Boards())
	m.check("the return", false)
}

// serveImages starts a registry with web:1 and real:1, makes the lab's boards trust it, and returns its address.
func serveImages(t *testing.T, l *lab.Lab, server *lab.Board) string {
	server.WriteFile("/root/registry.yml", registryConfig)
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	server.Load()
	if err := postgres.LoadImage(t.Context(), &lab.Cluster{Script: l.Script}, []*lab.Host{l.Host(len(l.Boards())+1, 0)}); err != nil {
		t.Fatal(err)
	}
	host := server.Address() + ":5000"
	for _, image := range []string{"web:1", "real:1"} {
		server.Exec("podman", "push", "-q", "--format", "v2s2", "--tls-verify=false", "localhost/"+image, host+"/"+image)
	}
	for _, b := range l.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
	}
	return host
}

// siteAnswers waits until the site answers through each board, and by name inside its containers.
func (m *mirrored) siteAnswers(boards []*lab.Board) {
	m.t.Helper()
	for _, b := range boards {
		m.cluster.reaches([]*lab.Board{m.Switch()}, "http://"+b.Address()+":8000/")
		m.prints(b, "", "for id in $(podman ps -qf name=site-web); do podman exec $id /app check http://web:8080/healthz || exit; done")
	}
}
