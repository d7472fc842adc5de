//go:build lab && long

package system

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// TestFailoverWithoutRegistry moves a registry's image from board to board while the registry is down. Board 2 has Podman 4.3.
func TestFailoverWithoutRegistry(t *testing.T) {
	t.Parallel()
	l := lab.Up(t, 1, lab.Options{Base: "trixie"})
	c, master := &cluster{Lab: l, t: t}, l.Board(1)
	old, third := l.Add(lab.Options{Base: "bookworm"}), l.Add(lab.Options{Base: "trixie"})
	nodes := slices.Clone(l.Boards())
	server := l.Add(lab.Options{Base: "host"})
	server.WriteFile("/root/registry.yml", registryConfig)
	server.Spawn("docker-registry", "serve", "/root/registry.yml")
	server.Load()
	host := server.Address() + ":5000"
	server.Exec("sh", "-ec", "podman manifest create list; podman manifest add list containers-storage:localhost/web:1; "+
		"podman manifest push -q --all --format v2s2 --tls-verify=false list docker://"+host+"/web:1")
	for _, b := range nodes {
		b.Do("systemctl", "is-system-running", "--wait")
		b.WriteFile("/etc/containers/registries.conf.d/lab.conf", fmt.Sprintf("[[registry]]\nlocation = %q\ninsecure = true\n", host))
		b.Sync()
	}
	master.Exec("piccolo", "init")
	join := func(b *lab.Board) {
		b.Exec(append(strings.Fields(master.Exec("piccolo", "token", "create"))[:5], "--role", "sub")...)
		c.states(ready, isReady, b)
	}
	defer c.logEventsOnFailure()
	const file = "name: %s\nservices: {web: {image: %q, stop_grace_period: 1s, deploy: {placement: {constraints: [%s]}}}}\n"
	deploy := func(app, constraint string) { c.deploy(fmt.Sprintf(file, app, host+"/web:1", constraint), ok()) }
	runsOn := func(c *cluster, app string, b *lab.Board) {
		c.t.Helper()
		c.Eventually(rolloutTime, app+" runs on "+b.Name, func() error {
			all := c.instances(app)
			if !slices.ContainsFunc(all, func(i workload.InstanceStatus) bool { return i.NodeName == b.Name && i.State == workload.StateHealthy }) {
				return fmt.Errorf("%+v", all)
			}
			return nil
		})
	}
	join(old)
	c.piccolo(master, ok(), "node drain "+master.Name)
	deploy("shop", "")
	c.piccolo(master, ok(), "node resume "+master.Name)
	runsOn(c, "shop", old)
	server.Unplug()

	c.chapter("a node copies the image from another", func(c *cluster) {
		deploy("blog", "node.hostname=="+master.Name)
		runsOn(c, "blog", master)
	})
	join(third)
	c.chapter("a failover prefers the node with the image", func(c *cluster) {
		old.PowerCut()
		runsOn(c, "shop", master)
		if images := third.Exec("podman", "images", "-q"); images != "" {
			c.t.Errorf("%s has fetched %s", third.Name, images)
		}
	})
	c.chapter("a copy can be copied", func(c *cluster) {
		deploy("wiki", "node.hostname=="+third.Name)
		runsOn(c, "wiki", third)
	})
	c.chapter("an instance leaves a node that cannot get the image", func(c *cluster) {
		c.piccolo(master, ok(), "app rm shop --yes")
		old.Start()
		c.states(recovery, isReady, old)
		c.Eventually(rolloutTime, "the image is removed", func() error {
			_, err := old.TryExec(c.t.Context(), "podman", "rmi", "--all")
			return err
		})
		policy := old.Exec("cat", "/etc/containers/policy.json")
		old.WriteFile("/etc/containers/policy.json", `{"default":[{"type":"reject"}]}`)
		deploy("wiki", "")
		c.piccolo(master, ok(), "node drain "+third.Name)
		runsOn(c, "wiki", master)
		c.shows(master, "events", old.Name+" cannot get the image")

		old.WriteFile("/etc/containers/policy.json", policy)
		deploy("news", "node.hostname=="+old.Name)
		runsOn(c, "news", old)
	})
}
