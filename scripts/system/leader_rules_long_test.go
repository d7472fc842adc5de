//go:build lab && long

package system

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

const scaledApp = `name: shop
x-piccolo:
  signals:
    answer: {metric: lab_answer, default: 0}
    busy: {default: false}
    away: {default: false}
services:
  api:
    image: localhost/web:1
    ports: ["8080:8080"]
    x-piccolo:
      metrics: 8080/metrics
      autoscale: {min: 2, max: 5, cpu: 0.2}
  worker:
    image: localhost/worker:1
    x-piccolo:
      rules:
        - {when: signals.answer > 100, do: set, signal: busy}
        - {when: signals.away, do: alert, message: the shop is closed}
        - {do: restart}
`

// TestAutoscale runs wrk against a service until it has grown from 2 to 5 replicas. The load is light and the target low,
// so that the test needs little CPU.
func TestAutoscale(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 2, lab.Options{}), 2)
	master := c.Board(1)
	for _, b := range c.Boards() {
		b.Containers(0)
	}
	c.deploy(scaledApp, ok("App shop is running"))
	c.piccolo(master, ok("restarting worker"), "rule run shop/worker/restart")
	c.shows(master, "app ls", `shop +1 +Running`)

	master.WriteFile("/root/pace.lua", "function delay() return 25 end\n")
	master.Spawn("wrk", "-t1", "-c10", "-d15m", "-s", "/root/pace.lua", "http://"+master.Address()+":8080/")
	began := time.Now()
	c.piccolo(master, fails(2, "its rules choose"), "app scale shop api=3")
	c.piccolo(master, ok("is true"), "signal set shop away=on")
	c.shows(master, "alert ls", "the shop is closed")
	c.shows(master, "signal ls shop", `answer +number +metric +84`, `busy +boolean +rule +false`)
	for n := 3; n <= 5; n++ {
		c.Eventually(5*time.Minute, fmt.Sprint(n, " replicas run"), func() error {
			if status := master.Do("piccolo", "app", "ls").Out; !strings.Contains(status, fmt.Sprintf("api %d/%[1]d", n)) {
				return fmt.Errorf("%s%s", status, master.Do("piccolo", "rule", "show", "shop/api/grow").Out)
			}
			return nil
		})
		t.Logf("%d replicas after %s", n, time.Since(began).Round(time.Second))
	}
	c.shows(master, "signal ls shop", `answer +number +metric +210`, `busy +boolean +rule +true`)
	c.deploy(scaledApp+"    environment: {V: two}\n", ok("App shop is running"))
	c.shows(master, "app ls", `shop +2 +Running +api 5/5`)
	for _, command := range []string{"rule ls", "rule show shop/api/grow", "audit ls --app shop"} {
		t.Log("\n" + c.piccolo(master, ok(), command).Out)
	}
}

// mockCloud stands in for hcloud. A machine is a file that holds its user data.
const mockCloud = `#!/bin/sh
mkdir -p /root/machines; cd /root/machines
case $2 in
  list) ls ;;
  create) cat >"../new"; mv ../new "$4" ;;
  delete) rm "$3" ;;
esac
`

const cloudAlerts = `gather: 1s
channels: [{name: cloud, type: webhook, url: "http://127.0.0.1:9000/hooks/cloud"}]
routes: [{channels: [cloud], severity: info, labels: {scale: cloud}, repeat: 15m}]
rules:
  - {name: no-room, when: "any(instances, .no_room)", for: 1s, labels: {scale: cloud}}
  - name: spare-room
    when: count(nodes, .labels.cloud == "auto") > 0 and count(nodes, .labels.cloud != "auto" and .memory_available > 100) > 0
    for: 1s
    severity: info
    labels: {scale: cloud}
`

// TestCloudNode runs the example script behind Debian's webhook. The second board plays the cloud machine.
func TestCloudNode(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../cloud-node")
	if err != nil {
		t.Fatal(err)
	}
	c := start(t, lab.Up(t, 2, lab.Options{}), 1)
	master, machine := c.Board(1), c.Board(2)
	master.Containers(0)
	machine.Containers(0)
	master.WriteFile("/usr/local/bin/cloud-node", string(script))
	master.WriteFile("/usr/local/bin/hcloud", mockCloud)
	master.Exec("chmod", "+x", "/usr/local/bin/cloud-node", "/usr/local/bin/hcloud")
	master.WriteFile("/root/hooks.json", `[{"id": "cloud", "execute-command": "/usr/local/bin/cloud-node"}]`)
	master.Spawn("env", "INSTALL=true", "STATE=/root/state", "webhook", "-verbose", "-ip", "127.0.0.1", "-hooks", "/root/hooks.json")
	master.WriteFile("/root/alerts.yaml", cloudAlerts)
	c.piccolo(master, ok(), "alert apply /root/alerts.yaml")
	call := func(want string, settings ...string) {
		t.Helper()
		c.expect(master, ok(want), append(append([]string{"env", "INSTALL=true", "STATE=/root/state"}, settings...), "cloud-node")...)
	}

	memory := c.node(master).Resources.Memory * 6 / 10
	app := fmt.Sprintf("name: big\nservices:\n  web: {image: 'localhost/web:1', deploy: {resources: {reservations: {memory: %dM}}}}\n", memory)
	c.deploy(app, ok("App big is running"))
	c.deploy(strings.Replace(app, "big", "late", 1), ok(), "--detach")
	var name string
	c.Eventually(4*time.Minute, "the script creates a machine", func() error { // nothing is sent until the deploy pauses
		if name = strings.TrimSpace(master.Do("ls", "/root/machines").Out); name == "" {
			return fmt.Errorf("there is none:\n%s%s", master.Do("piccolo", "alert", "ls").Out, tail(master.Console(), 30))
		}
		return nil
	})
	call("too recent")
	call("the limit is 1", "PAUSE_MINUTES=0", "MAX_MACHINES=1")

	userData := strings.TrimSpace(master.Exec("cat", "/root/machines/"+name))
	machine.Spawn("sh", "-c", userData+" --foreground")
	c.shows(master, "app show late", `(Running|Healthy).*`+name+`|`+name+`.*(Running|Healthy)`)
	c.Eventually(2*time.Minute, "only spare-room is active", func() error {
		if alerts := master.Do("piccolo", "alert", "ls").Out; strings.Contains(alerts, "no-room") || !strings.Contains(alerts, "spare-room") {
			return fmt.Errorf("alerts:\n%s", alerts)
		}
		return nil
	})
	call("keeping "+name, "PAUSE_MINUTES=0")
	c.piccolo(master, ok(), "app rm big")
	c.Eventually(ready, "the script deletes the machine", func() error {
		got := master.Do("env", "INSTALL=true", "STATE=/root/state", "PAUSE_MINUTES=0", "cloud-node")
		if !strings.Contains(got.Out, "deleted "+name) {
			return fmt.Errorf("it says %s%s", got.Out, got.Err)
		}
		return nil
	})
	c.shows(master, "app show late", `(Running|Healthy).*board1|board1.*(Running|Healthy)`)
	if left := master.Exec("ls", "/root/machines"); strings.TrimSpace(left) != "" {
		t.Errorf("machines are left: %s", left)
	}
}

// TestRulesOutliveLeader kills the leader before a restart is due. Its successor serves that time once, and keeps the alert
// of a rule that is on.
func TestRulesOutliveLeader(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 1)
	c.joinMasters(c.Board(2), c.Board(3))
	c.deploy(fmt.Sprintf(`name: shop
x-piccolo: {signals: {away: {default: false}}}
services:
  worker:
    image: localhost/worker:1
    deploy: {replicas: 0}
    x-piccolo:
      rules: [{at: "%d * * * *", do: restart}, {when: signals.away, do: alert, message: closed}]
`, time.Now().UTC().Add(90*time.Second).Minute()), ok())
	leader := c.leader()
	other := c.Board(1 + (slices.Index(c.Boards(), leader)+1)%3)
	c.piccolo(other, ok(), "signal set shop away=true")
	c.shows(other, "alert ls", "closed")
	leader.Kill(lab.Piccolo)
	restarts := func() int { return strings.Count(other.Do("piccolo", "audit", "ls").Out, "rule shop/worker/restart") }
	c.Eventually(3*time.Minute, "the new leader restarts the service", func() error {
		if restarts() == 0 {
			return fmt.Errorf("the rules are:\n%s", other.Do("piccolo", "rule", "ls").Out)
		}
		return nil
	})
	run(leader)
	c.states(ready, isReady, c.Boards()...)
	next := c.leader()
	next.Kill(lab.Piccolo)
	other = c.Board(1 + (slices.Index(c.Boards(), next)+1)%3)
	c.shows(other, "rule ls", `alert +- +on`, `restart +- +waiting +in \d+m`)
	if events := c.piccolo(other, ok(), "events").Out; restarts() != 1 || strings.Contains(events, "cleared: shop/worker/alert") {
		t.Errorf("%d restarts; events:\n%s", restarts(), events)
	}
}
