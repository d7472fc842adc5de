//go:build lab

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// chores takes the duration of the job "dump".
const chores = `
name: chores
x-piccolo: {signals: {parked: {default: false}}}
services:
  web:
    image: localhost/web:1
    x-piccolo:
      rules:
        - {name: ping, every: 10s, do: exec, command: [/app, check, "http://127.0.0.1:8080/healthz"]}
        - {name: slow, do: exec, command: [/app, worker, -exit-after, 2h]}
        - {name: wrong, do: exec, command: [/app, nonsense]}
  dump:
    image: localhost/worker:1
    command: [worker, -exit-after, %s]
    depends_on: {web: {condition: service_healthy}}
    x-piccolo: {rules: [{do: run}]}
  broken:
    image: localhost/worker:1
    command: [worker, -exit-after, 1ms, -exit-code, "3"]
    x-piccolo: {rules: [{every: 1h, do: run}]}
  display:
    image: localhost/worker:1
    x-piccolo: {rules: [{when: signals.parked, do: enable}]}
`

// TestJobs runs the rules that work on a node.
func TestJobs(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 1, lab.Options{}), 1)
	b := c.Board(1)
	b.Load()
	defer c.explainRules(b)
	c.deploy(fmt.Sprintf(chores, "1ms"), ok())
	c.shows(b, "app show chores", `dump.* Idle`, `display.* Idle .*disabled by its rule`)

	c.chapter("run", func(c *cluster) {
		c.piccolo(b, ok(`^worker: 1\n$`), "rule run chores/dump")
		c.piccolo(b, ok("worker: 1"), "rule run --local chores/dump")
		c.shows(b, "ps --all", `chores-dump.*(?i:created)`) // the runs have changed no report
		c.piccolo(b, fails(2, "usage|app claim|standin"), "rule run chores/web/wrong")
		c.shows(b, "rule ls", `chores/web/ping .* ok `, `chores/broken/run .* exited with code 3`)
		c.shows(b, "alert ls", `rule chores/broken/run failed: exited with code 3.*worker: 1`)
		c.shows(b, "events", `rule chores/dump/run succeeded`)
		c.shows(b, "app ls", `chores .*Running`)
	})
	c.chapter("enable", func(c *cluster) {
		c.piccolo(b, ok(), "signal set chores parked=true")
		c.shows(b, "app show chores", `display.* Running`)
	})
	c.chapter("a canceled run stops", func(c *cluster) {
		c.deploy(fmt.Sprintf(chores, "1h"), ok())
		for rule, process := range map[string]string{"dump": "worker -exit-after 1h", "web/slow": "worker -exit-after 2h"} {
			const script = `piccolo rule run "chores/$1" & command=$!
				timeout 60 sh -c 'until pgrep -f "^/app $0"; do sleep 0.1; done' "$2"
				piccolo operation cancel "$(piccolo operation ls | awk '/ running/ {print $1}')"
				! pgrep -f "^/app $2" && wait $command`
			c.expect(b, fails(4, "canceled by"), "sh", "-ec", script, "sh", rule, process)
		}
		c.shows(b, "rule ls", `chores/dump/run .* waiting .* canceled`, `chores/web/slow .* waiting .* canceled`)
	})
	c.chapter("a run outlives the daemon and an update", func(c *cluster) {
		b.Spawn("piccolo", "rule", "run", "chores/dump")
		before := c.settled(3)
		c.piccolo(b, fails(4, "already running"), "rule run chores/dump")
		b.Exec("sh", "-c", "kill $(pgrep -f '^piccolo init')")
		c.Eventually(soon, "only the waiting client is left", func() error {
			processes := strings.TrimSpace(b.Do("pgrep", "-ax", "piccolo").Out)
			if _, command, _ := strings.Cut(processes, " "); command != "piccolo rule run chores/dump" {
				return fmt.Errorf("got processes %q", processes)
			}
			return nil
		})
		run(b)
		c.shows(b, "rule ls", `chores/dump/run .* running`, `chores/display/enable .* on `)
		c.deploy(fmt.Sprintf(chores, "2ms"), ok())
		if b.Do("pgrep", "-f", "^piccolo rule run").Code != 0 {
			c.t.Error("rule run has exited, want it to keep waiting for the job")
		}
		for name, was := range before {
			if is := c.running(b)[name]; is != was {
				c.t.Errorf("%s was %q and is %q", name, was, is)
			}
		}
	})
	c.chapter("stop", func(c *cluster) {
		c.piccolo(b, ok(), "signal set chores parked=false")
		c.shows(b, "app show chores", `display.* Idle`)
		c.piccolo(b, ok(), "app stop chores")
		c.shows(b, "rule ls", `chores/dump/run .* suspended`, `chores/web/ping .* suspended`)
		c.piccolo(b, fails(4, "its service is stopped"), "rule run chores/dump")
		c.settled(0)
		c.Eventually(soon, "the alerts end", func() error {
			if out := b.Exec("piccolo", "alert", "ls"); strings.Contains(out, "RuleFailed") {
				return fmt.Errorf("these are active:\n%s", out)
			}
			return nil
		})
	})
}

// explainRules logs the state of the rules if the test has failed.
func (c *cluster) explainRules(b *lab.Board) {
	if c.t.Failed() {
		out := b.Do("sh", "-c", "cat "+dataDir+"/cache/rules; podman ps -a; timeout 5 piccolo rule ls; timeout 5 piccolo events | tail -30")
		c.t.Logf("%s%s\n%s", out.Out, out.Err, tail(b.Console(), 40))
	}
}
