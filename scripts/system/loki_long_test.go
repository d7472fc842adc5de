//go:build lab && long

package system

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

var lokiProgram = flag.String("loki", "", "the path of Loki's program, for TestLoki")

const lokiConfig = `auth_enabled: false
analytics: {reporting_enabled: false}
common: {instance_addr: 127.0.0.1, path_prefix: /root/data, replication_factor: 1, ring: {kvstore: {store: inmemory}}}
storage_config: {filesystem: {directory: /root/data/chunks}}
schema_config:
  configs: [{from: 2020-10-24, store: tsdb, object_store: filesystem, schema: v13, index: {prefix: index_, period: 24h}}]
`

// TestLoki: Loki itself answers the dashboards' queries with each line once, after a cut and a crash of the daemon.
func TestLoki(t *testing.T) {
	if *lokiProgram == "" {
		t.Skip("Debian has no Loki: name its program with -loki")
	}
	t.Parallel()
	program, err := os.ReadFile(*lokiProgram)
	if err != nil {
		t.Fatal(err)
	}
	l := lab.Up(t, 3, lab.Options{})
	c := start(t, l, 2)
	sub, server := l.Board(2), l.Board(3)
	c.expectWith(server, string(program), ok(), "sh", "-ec", "cat >/root/loki; chmod +x /root/loki")
	server.WriteFile("/root/loki.yaml", lokiConfig)
	server.Spawn("/root/loki", "-config.file=/root/loki.yaml", "-log.level=warn")
	sub.Containers(0)
	c.deploy(`name: shop
x-piccolo: {logs: {to: loki, url: "http://`+server.Address()+`:3100"}}
services:
  worker: {image: "localhost/worker:1", command: [worker, -every, 200ms], x-piccolo: {pin: board2}}
`, ok("App shop is running"))

	written := func(least int) (lines []string) {
		c.Eventually(2*time.Minute, "the worker writes", func() error {
			logs := c.Board(1).Do("piccolo", "logs", "shop/worker")
			if lines = regexp.MustCompile(`worker: \d+`).FindAllString(logs.Out, -1); len(lines) < least {
				return fmt.Errorf("%d lines of %d: %s", len(lines), least, logs.Err)
			}
			return nil
		})
		return lines
	}
	arrive := func(query string, lines []string) {
		c.Eventually(3*time.Minute, "Loki has every line of "+query, func() error {
			counts, err := askLoki(server, query)
			for _, line := range lines {
				if err != nil || counts[line] != 1 {
					return fmt.Errorf("%q is there %d times, %v; its console ends:\n%s", line, counts[line], err, tail(server.Console(), 5))
				}
			}
			return nil
		})
	}
	before := written(20)
	arrive(`{app="shop"}`, before)
	server.Unplug()
	written(len(written(0)) + 100)
	sub.Kill("piccolo")
	run(sub)
	after := written(len(before) + 200)
	server.Plug()
	arrive(`{app="shop"}`, after)
	arrive(`{node="board2"}`, after)
}

// askLoki counts the lines that a query finds.
func askLoki(server *lab.Board, query string) (map[string]int, error) {
	out := server.Do("curl", "-sSG", "http://127.0.0.1:3100/loki/api/v1/query_range", "-d", "limit=5000", "--data-urlencode", "query="+query).Out
	var answer struct {
		Data struct {
			Result []struct{ Values [][2]string }
		}
	}
	if err := json.Unmarshal([]byte(out), &answer); err != nil {
		return nil, fmt.Errorf("it answers %.200q", out)
	}
	counts := map[string]int{}
	for _, stream := range answer.Data.Result {
		for _, v := range stream.Values {
			counts[strings.TrimSpace(v[1])]++
		}
	}
	return counts, nil
}
