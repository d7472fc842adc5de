//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/alerting/channel/channeltest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
)

// outside is a board that stands for the internet: the test's own servers listen on it.
type outside struct {
	*lab.Board
	mail, hook, loki *channeltest.Inbox
}

func (c *cluster) outside(b *lab.Board) *outside {
	c.t.Helper()
	o := &outside{Board: b}
	for port, inbox := range map[int]**channeltest.Inbox{25: &o.mail, 80: &o.hook, 3100: &o.loki} {
		l, err := lab.ListenIn(fmt.Sprintf("/proc/%d/ns/net", b.InitPID()), fmt.Sprintf("%s:%d", b.Address(), port))
		if err != nil {
			c.t.Fatal(err)
		}
		if port == 25 {
			*inbox = channeltest.SMTP(c.t, l, nil)
		} else {
			*inbox = channeltest.HTTP(c.t, l)
		}
	}
	return o
}

// alerts is the cluster's file. Warnings stay out: a busy machine makes some.
func (o *outside) alerts(rules string) string {
	return strings.ReplaceAll(`channels:
  - {name: mail, type: email, url: "smtp://HOST:25", from: piccolo@example.org, to: anna@example.org}
  - {name: hook, type: webhook, url: "http://HOST/alerts", secret: hook-token}
routes:
  - {channels: [mail, hook], severity: error}
gather: 1s
heartbeat: {url: "http://HOST/alive"}
`, "HOST", o.Address()) + rules
}

const watched = `name: shop
x-piccolo:
  logs: {to: loki, url: "http://HOST:3100"}
services:
  web:
    image: localhost/web:1
    x-piccolo: {metrics: 8080, pin: board4, logs: file}
  worker:
    image: localhost/worker:1
    command: [worker, -every, 200ms]
    x-piccolo: {pin: board4}
`

// watchedCluster is three masters and a sub with an app, which report to the fifth board.
func watchedCluster(t *testing.T) (*cluster, *outside) {
	c := start(t, lab.Up(t, 5, lab.Options{}), 4)
	first, o := c.Board(1), c.outside(c.Board(5))
	c.promoted(c.Boards()[:3]...)
	c.shows(first, "status", "can tolerate the loss of one more master")
	c.expectWith(first, "hunter2\n", ok(), "piccolo", "secret", "create", "hook-token")
	c.expectWith(first, o.alerts(""), ok("Configuration applied"), "piccolo", "alert", "apply", "-")
	c.Board(4).Containers(0)
	c.deploy(strings.ReplaceAll(watched, "HOST", o.Address()), ok("App shop is running"))
	return c, o
}

// TestOperators checks the notifications that a cluster's operators receive, and what they can query.
func TestOperators(t *testing.T) {
	t.Parallel()
	c, o := watchedCluster(t)
	first, sub := c.Board(1), c.Board(4)
	c.piccolo(c.Board(2), ok("accepted the notification: 200 OK: thanks"), "alert test hook")
	c.piccolo(first, ok("accepted the notification: .*OK"), "alert test mail")
	c.awaitMessage(o.hook, soon, "POST /alerts Bearer hunter2 {")
	c.awaitMessage(o.hook, soon, "GET /alive")
	c.piccolo(first, fails(4, `used by \(alerts\)`), "secret rm hook-token")
	c.expectWith(first, o.alerts("rules:\n  - name: hot\n    when: any(nodes, .temp > 75)\n"), fails(2, `line 10: rules\[0\].when: column 13: .* has no field temp`), "piccolo", "alert", "apply", "-")
	c.chapter("Metrics", (*cluster).checkMetrics)
	c.awaitMessage(o.loki, ready, `"worker: 2"`)
	c.Eventually(soon, "the lines of web in a file", func() error {
		_, err := sub.TryExec(t.Context(), "grep", "-q", `"service":"web"`, "/var/log/piccolo/shop.log")
		return err
	})

	// While a board is lost the leader dies too, after it has written that it sends a message and before that has arrived.
	sub.Unplug()
	leader, sending, killed := c.leader(), make(chan struct{}), make(chan struct{})
	began := sync.OnceFunc(func() { close(sending) })
	o.hook.Gate(func() error {
		began()
		select {
		case <-killed:
		case <-t.Context().Done():
		}
		return errors.New("too late")
	})
	c.expectWith(first, strings.Replace(o.alerts("rules:\n  - {name: few, when: 'len(nodes) < 5', for: 0s, severity: error, message: too few boards}\n"), "heartbeat", "#", 1), ok(), "piccolo", "alert", "apply", "-")
	select {
	case <-sending:
	case <-time.After(ready):
		t.Fatal("the rule's alert is not sent")
	}
	leader.Kill(lab.Piccolo)
	o.hook.Gate(nil)
	close(killed)
	c.awaitMessage(o.hook, ready, "error: too few boards")
	run(leader)
	c.awaitMessage(o.hook, ready, "error: shop/web is down and cannot move: it is pinned to board4, which is lost")
	c.awaitMessage(o.hook, workload.TroublePatience+ready, "error: board4 is lost")
	c.awaitMessage(o.mail, soon, "error: board4 is lost")
	c.piccolo(first, ok("no reminders are sent"), "alert ack Rule-few")
	c.shows(first, "alert ls", "too few boards .acknowledged by root")
	c.shows(first, "health", `node +board4 +0 +100 +node is lost`)
	sub.Plug()
	c.awaitMessage(o.hook, ready, `"state":"resolved"`)
	for text, want := range map[string]int{`"kind":"Rule/few"`: 1, `"kind":"NodeLost"`: 2} {
		if got := count(o.hook, text); got != want {
			t.Errorf("%d messages have %s, want %d:\n%s", got, text, want, strings.Join(o.hook.All(), ""))
		}
	}
	c.allLinesArrive(o, 2*time.Minute)
}

// allLinesArrive waits until Loki has each line that the worker has written so far.
func (c *cluster) allLinesArrive(o *outside, deadline time.Duration) {
	c.t.Helper()
	written := regexp.MustCompile(`worker: \d+`).FindAllString(c.piccolo(c.Board(4), ok(), "logs shop/worker").Out, -1)
	if len(written) < 100 {
		c.t.Fatalf("the worker has written %d lines", len(written))
	}
	c.Eventually(deadline, "Loki has every line", func() error {
		all := strings.Join(o.loki.All(), "")
		for _, line := range written {
			if !strings.Contains(all, `"`+line+`"`) {
				return fmt.Errorf("%s of %d is missing", line, len(written))
			}
		}
		return nil
	})
}

// checkMetrics reads the metrics with a key that has no other permission.
func (c *cluster) checkMetrics() {
	first := c.Board(1)
	key := strings.TrimSpace(c.piccolo(first, ok(), "key create prometheus --role metrics").Out)
	get := func(want expectation, path string) string {
		return c.expect(first, want, "curl", "-sS", "--cacert", dataDir+"/ca.crt", "-H", "Authorization: Bearer "+key, "https://"+c.Board(2).Address()+":7443"+path).Out
	}
	get(ok(`piccolo_node_up\{node="board4"\} 1`, `piccolo_instance_memory_bytes\{app="shop",container="shop-web-1-\w+",node="board4",service="web",slot="1"\} \d`,
		`piccolo_containers\{state="running"\} 0`, `piccolo_health_score\{kind="app",name="shop"\} 100`), "/metrics")
	path := regexp.MustCompile(`/api/v1/nodes/[^"]+`).FindString(get(ok(`"instance":"shop/web-1"`), "/api/v1/prometheus/targets"))
	get(ok("^lab_answer 42"), path)
	get(ok("lacks nodes:read"), "/api/v1/nodes")
	c.shows(first, "top --since 10m", `board4 +memory +\d+ MiB`)
	c.shows(first, "top --nodes", `board4 +\d+%`)
	c.shows(first, "key ls", `prometheus +metrics +all +in 36\dd`)
	c.shows(first, "audit ls --app shop", `root on the master +board1 +deploy +shop +ok`)
}
