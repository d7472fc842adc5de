//go:build lab

package system

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/lab"
)

// tunnel is an app on two boards: on the first one service waits for another,
// which needs a secret and a config.
const tunnel = `
name: tunnel
services:
  web:
    image: localhost/web:1
    secrets: [password]
    configs: [site]
    deploy: &pump {placement: {constraints: [node.hostname==board2]}}
  pump:
    image: localhost/worker:1
    depends_on: {web: {condition: service_healthy}}
    deploy: *pump
  lamp:
    image: localhost/worker:1
    deploy: {placement: {constraints: [node.hostname==board3]}}
secrets: {password: {external: true}}
configs: {site: {external: true}}
`

// TestSubsWorkOffline: two subs lose their only master, one of them its power as well, and
// all of it comes back.
func TestSubsWorkOffline(t *testing.T) {
	t.Parallel()
	c := start(t, lab.Up(t, 3, lab.Options{}), 3)
	c.Board(2).Containers(0)
	c.Board(3).Containers(0)
	c.expectWith(c.Board(1), "canary-in-a-tunnel", ok(), "piccolo", "secret", "create", "password", "-")
	c.expectWith(c.Board(1), "a page", ok(), "piccolo", "config", "create", "site", "-")
	c.deploy(tunnel, ok("3 of 3 instances are ready"))
	c.chapter("secret", (*cluster).secretStays)
	c.chapter("silence", (*cluster).stopsAfter)
	c.apply(ok(), set("heartbeat_interval", "5s")) // so that the plan before the newest has the app too
	c.chapter("lost", (*cluster).masterLost)
	c.chapter("cold", (*cluster).coldBoot)
	began := time.Now()
	c.chapter("local", (*cluster).actLocally)
	ended := time.Now()
	c.chapter("damaged", (*cluster).damagedPlan)
	c.chapter("back", (*cluster).masterBack)
	c.chapter("clock", func(c *cluster) { c.clockSet(began, ended) })
	c.chapter("hours", (*cluster).hoursReturn)
	c.chapter("island", (*cluster).island)
}

// secretStays checks that read access does not reveal the secret.
func (c *cluster) secretStays() {
	b := c.Board(2)
	places := map[string]string{"podman inspect": b.Exec("sh", "-c", "podman inspect $(podman ps -aq)"), "the log": b.Console() + c.Board(1).Console()}
	for _, words := range []string{"events --limit 0 -o json", "ps -o json", "app show tunnel -o json", "secret ls -o json", "node show board2 -o json"} {
		places[words] = c.piccolo(c.Board(1), ok("tunnel|password|board2"), words).Out
	}
	for place, text := range places {
		if strings.Contains(text, "canary-in-a-tunnel") {
			c.t.Errorf("the secret is in %s", place)
		}
	}
}

// fan must not go on for long without a master.
const fan = `
name: fan
services:
  fan:
    image: localhost/worker:1
    x-piccolo: {offline: {stop_after: 15s}}
    deploy: {placement: {constraints: [node.hostname==board3]}}
`

// stopsAfter checks that only the containers with a limit on their time without a master stop.
func (c *cluster) stopsAfter() {
	b := c.Board(3)
	before := c.running(b)
	c.deploy(fan, ok("1 of 1 instances are ready"))
	c.Cut(c.Board(1), b)
	c.runs(b, len(before))
	c.same(before, c.running(b))
	c.Heal()
	c.runs(b, len(before)+1)
	c.piccolo(c.Board(1), ok(), "app rm fan")
	c.runs(b, len(before))
}

// runs waits until a board runs so many of piccolo's containers.
func (c *cluster) runs(b *lab.Board, n int) {
	c.t.Helper()
	c.Eventually(ready, fmt.Sprintf("%d containers run on %s", n, b.Name), func() error {
		if got := c.running(b); len(got) != n {
			return fmt.Errorf("%v; its console ends:\n%s", got, tail(b.Console(), 15))
		}
		return nil
	})
}

func (c *cluster) masterLost() {
	before := c.running(c.Board(2), c.Board(3))
	c.Board(1).PowerCut()
	for _, b := range c.Boards()[1:] {
		c.offline(b)
	}
	b := c.Board(2)
	c.piccolo(b, ok("plan revision +[0-9]+"), "status")
	c.piccolo(b, ok("tunnel-web-1", "tunnel-pump-1"), "ps")
	c.piccolo(b, ok("tick|count|[0-9]"), "logs --tail 3 tunnel/pump")
	c.piccolo(b, fails(5, "cannot reach a master"), "node maintenance board3")
	c.same(before, c.running(c.Board(2), c.Board(3)))
}

// coldBoot is a board whose power was cut, without a master, in 1970 and with a
// certificate from the future.
func (c *cluster) coldBoot() {
	b := c.Board(2)
	b.PowerCut()
	b.Start()
	// Boards share this machine's kernel, and its name for the run that began with its boot.
	b.Exec("sh", "-c", "cat /proc/sys/kernel/random/uuid >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id")
	c.runAt(b, time.Unix(3600, 0))
	c.runs(b, 2)
	c.offline(b)
	pid := strings.TrimSpace(b.Exec("sh", "-c", "podman inspect --format '{{.State.Pid}}' $(podman ps -q --filter name=tunnel-web)"))
	if got := b.Exec("cat", "/proc/"+pid+"/root/run/secrets/password", "/proc/"+pid+"/root/site"); got != "canary-in-a-tunnel"+"a page" {
		c.t.Errorf("the secret and the config are %q", got)
	}
	if out := b.Do("grep", "-rl", "canary-in-a-tunnel", dataDir).Out; out != "" {
		c.t.Errorf("the secret lies open in %s", out)
	}
	web, pump := c.began(b, "tunnel-web"), c.began(b, "tunnel-pump")
	if pump.Before(web) {
		c.t.Errorf("pump began at %s, before web at %s", pump, web)
	}
}

// runAt starts the daemon of a board whose clock is wrong from the first moment on: it
// waits for its configuration, a pipe, until the clock is set to that time. It returns the offset.
func (c *cluster) runAt(b *lab.Board, wall time.Time) time.Duration {
	c.t.Helper()
	b.Exec("sh", "-c", "rm -f /run/config; mkfifo /run/config")
	b.Spawn("piccolo", "--config", "/run/config", "run")
	c.Eventually(soon, "the daemon begins", func() error {
		if b.Do("pgrep", "-x", "piccolo").Code != 0 {
			return errors.New("there is none")
		}
		return nil
	})
	offset := time.Until(wall).Round(time.Second)
	b.Clock(offset)
	b.Exec("sh", "-c", "mv /run/config /run/pipe; : >/run/config; : <>/run/pipe")
	return offset
}

// began is when the container with that name was started.
func (c *cluster) began(b *lab.Board, name string) time.Time {
	c.t.Helper()
	text := strings.TrimSpace(b.Exec("sh", "-c", "podman inspect --format '{{.State.StartedAt.UnixNano}}' $(podman ps -q --filter name="+name+")"))
	var ns int64
	if _, err := fmt.Sscan(text, &ns); err != nil {
		c.t.Fatalf("when %s was started: %q", name, text)
	}
	return time.Unix(0, ns)
}

// actLocally stops an app on the board itself, across a restart of the daemon. The clock is still wrong, first in 1970
// and then an hour ahead, and the board has no source of time.
func (c *cluster) actLocally() {
	b := c.Board(2)
	c.piccolo(b, ok(), "app stop tunnel")
	c.runs(b, 0)
	c.shows(b, "events", `\d~ Audit .*stop tunnel`)
	b.Kill(lab.Piccolo)
	c.runAt(b, time.Now().Add(time.Hour))
	c.offline(b)
	c.Eventually(soon, "ps shows that it is stopped", func() error {
		if got := b.Do("piccolo", "ps"); strings.Count(strings.ToLower(got.Out), "stopped") < 2 {
			return fmt.Errorf("it says: %s%s", got.Out, got.Err)
		}
		return nil
	})
	c.runs(b, 0)
	c.piccolo(b, ok(), "app start tunnel")
	c.runs(b, 2)
	before := c.running(b)
	c.piccolo(b, ok(), "app restart tunnel")
	c.Eventually(ready, "both containers were restarted", func() error {
		after := c.running(b)
		for name, is := range after {
			if before[name] == is {
				return fmt.Errorf("%s is the same", name)
			}
		}
		if len(after) != 2 {
			return fmt.Errorf("%v run", after)
		}
		return nil
	})
}

// damagedPlan spoils what the node keeps while its daemon is down: first the newest
// plan, then the one before too. Its neighbour has a copy.
func (c *cluster) damagedPlan() {
	b := c.Board(3)
	before := c.running(b)
	for _, spoiled := range []string{"cache/plan", "cache/plan cache/plan.prev"} {
		mark := len(b.Console())
		b.Kill(lab.Piccolo)
		b.Exec("sh", "-c", "cd "+dataDir+" && for f in "+spoiled+"; do printf garbage | dd conv=notrunc bs=1 seek=40 of=$f; done")
		run(b)
		c.says(b, mark, "damaged")
		c.shows(b, "status", "plan revision") // from board2
	}
	c.same(before, c.running(b))
}

func (c *cluster) masterBack() {
	before := c.running(c.Board(2), c.Board(3))
	c.Board(1).Start()
	run(c.Board(1))
	c.states(ready, isReady, c.Boards()...)
	for _, b := range c.Boards()[1:] {
		c.online(b)
	}
	c.Eventually(ready, "the masters see all instances well", func() error {
		if got := c.where("tunnel", "web"); len(got) != 1 {
			return fmt.Errorf("web is on %v", got)
		}
		if got := c.where("tunnel", "lamp"); len(got) != 1 {
			return fmt.Errorf("lamp is on %v", got)
		}
		return nil
	})
	c.Eventually(ready, "the masters know what happened on board2 meanwhile", func() error {
		got := c.Board(1).Do("piccolo", "events", "--node", "board2", "--since", "1h")
		for _, says := range []string{"Offline", "stop tunnel", "start tunnel", "Online"} {
			if !strings.Contains(got.Out, says) {
				return fmt.Errorf("nothing of %q: %s%s", says, got.Out, got.Err)
			}
		}
		if n := strings.Count(got.Out, "stop tunnel"); n != 1 {
			return fmt.Errorf("%d times of the stop: %s", n, got.Out)
		}
		return nil
	})
	if after := c.running(c.Board(2), c.Board(3)); !maps.Equal(before, after) {
		c.t.Errorf("the return has started containers again: %v, then %v", before, after)
	}
}

// clockSet checks board2's events after it has received the time from its master, and after its clock is set. Those
// between began and ended have their true times, are in order, and are not marked as untrusted.
func (c *cluster) clockSet(began, ended time.Time) {
	const onTheWay = 2 * time.Second // the master's word on a busy machine
	b := c.Board(2)
	for _, step := range []string{"the master has sent the time", "the clock is set"} {
		for _, asked := range []*lab.Board{c.Board(1), b} {
			last := began.Add(-onTheWay)
			for _, act := range []string{"stop tunnel", "start tunnel", "restart tunnel"} {
				e := c.event(asked, b, act)
				if e.ClockUntrusted || e.At.Before(last) || e.At.After(ended.Add(onTheWay)) {
					c.t.Errorf("%s: %s reports %q at %s (untrusted: %v), which was after %s and before %s", step, asked.Name, act, e.At, e.ClockUntrusted, last, ended)
				}
				last = e.At
			}
		}
		b.Clock(0)
	}
	if out := c.piccolo(b, ok(), "events").Out; regexp.MustCompile(`(?m)^\S+ \S+~`).MatchString(out) {
		c.t.Errorf("times are still marked:\n%s", out)
	}
}

// event returns what one board reports about an audited action on another.
func (c *cluster) event(asked, on *lab.Board, act string) api.Event {
	c.t.Helper()
	list, err := c.api(asked).Events(c.t.Context(), api.EventQuery{Node: on.Name})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, e := range list.Value {
		if e.Kind == "Audit" && strings.Contains(e.Message, " "+act) {
			return e
		}
	}
	c.t.Fatalf("%s has no event for %q on %s: %v", asked.Name, act, on.Name, list.Value)
	return api.Event{}
}

// island: while board3 is cut off from the master its plan changes. Then the master
// goes too, and board3 has its newest plan from board2.
func (c *cluster) island() {
	before := c.running(c.Board(2), c.Board(3))
	c.Cut(c.Board(1), c.Board(3))
	c.offline(c.Board(3))
	c.shows(c.Board(3), "status", `reached +board2 `) // who else does, reaches board1
	newest := c.changePlan(c.Board(3), "node label board3 note=bright")
	changed := time.Now()
	for range 2 { // the first answer announces the plan, which the board then fetches
		c.Eventually(ready, "board2 gives signs of life", func() error {
			if at := c.node(c.Board(2)).LastHeartbeat; at == nil || !at.After(changed) {
				return fmt.Errorf("the last one was at %v", at)
			}
			return nil
		})
		changed = time.Now()
	}
	c.Board(1).PowerCut()
	c.shows(c.Board(3), "status", fmt.Sprintf("plan revision %d ", newest))
	c.shows(c.Board(3), "status", `reached +board2 [^,]*the newest plan among them is \d+`)
	c.piccolo(c.Board(3), ok("board2.*yes", "board1.*no"), "node ls")
	c.same(before, c.running(c.Board(2), c.Board(3)))
}
