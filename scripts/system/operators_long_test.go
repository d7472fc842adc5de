//go:build lab && long

package system

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/scripts/lab"
)

var uplinkCut = flag.Duration("uplink-cut", 3*time.Minute, "for how long TestUplinkCut cuts the way to the channels and to Loki; 3m at least")

// TestUplinkCut: messages wait and say how late they are, and no log line is lost.
func TestUplinkCut(t *testing.T) {
	t.Parallel()
	c, o := watchedCluster(t)
	c.awaitMessage(o.loki, ready, `"worker: 2"`)
	o.Unplug()
	c.expectWith(c.Board(1), o.alerts("rules:\n  - {name: few, when: 'len(nodes) < 5', for: 0s, severity: error, message: too few boards}\n"), ok(), "piccolo", "alert", "apply", "-")
	<-time.After(*uplinkCut / 2)
	leader := c.leader()
	leader.PowerCut()
	leader.Start()
	run(leader)
	<-time.After(*uplinkCut / 2)
	o.Plug()
	c.awaitMessage(o.hook, 2*time.Minute, "m late)")
	c.awaitMessage(o.mail, 2*time.Minute, "m late)")
	t.Log(o.mail.All()[0])
	if n := count(o.hook, `"kind":"Rule/few"`); n != 1 {
		t.Errorf("%d messages mention the rule, want 1", n)
	}
	c.allLinesArrive(o, 3*time.Minute)
}

// TestAuditUnderPowerCuts: a change is in the store if and only if the audit has it.
func TestAuditUnderPowerCuts(t *testing.T) {
	t.Parallel()
	const changes = 1000
	c, _ := watchedCluster(t)
	var made atomic.Int64
	var acknowledged sync.Map
	var writers sync.WaitGroup
	for _, b := range c.Boards()[:3] {
		writers.Go(func() {
			for i := 0; made.Load() < changes && i < 20*changes && t.Context().Err() == nil; i++ {
				name := fmt.Sprint(b.Name, "-", i)
				if _, err := b.TryExec(t.Context(), "piccolo", "token", "create", "--description", name); err == nil {
					made.Add(1)
					acknowledged.Store(name, true)
				}
			}
		})
	}
	defer writers.Wait()
	for cut := range int64(9) {
		c.Eventually(5*time.Minute, "a hundred more changes", func() error {
			if n := made.Load(); n < 100*(cut+1) {
				return fmt.Errorf("%d are made", n)
			}
			return nil
		})
		hit := c.Boards()[cut%3 : cut%3+1]
		if cut%4 == 3 {
			hit = c.Boards()[:3]
		}
		for _, b := range hit {
			b.PowerCut()
		}
		for _, b := range hit {
			b.Start()
			run(b)
		}
	}
	writers.Wait()
	c.states(ready, isReady, c.Boards()[:4]...)
	tokens, err1 := c.api(c.Board(1)).Tokens(t.Context())
	entries, err2 := c.api(c.Board(2)).Audit(t.Context(), api.AuditQuery{})
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	audited := map[string]int{}
	for _, e := range entries {
		if e.Operation == "create join token" && e.Outcome == "ok" {
			audited[e.Resource]++
		}
	}
	for _, token := range tokens {
		if name := token.Description; strings.HasPrefix(name, "board") {
			if audited[name] != 1 {
				t.Errorf("%s has %d entries", name, audited[name])
			}
			delete(audited, name)
			acknowledged.Delete(name)
		}
	}
	acknowledged.Range(func(name, _ any) bool { t.Errorf("%s is lost", name); return true })
	if len(audited) > 0 {
		t.Errorf("entries without a change: %v", audited)
	}
	t.Log(c.piccolo(c.Board(3), ok(`Entries 1 to 1\d\d\d are intact`), "audit verify").Out)
}

// TestPrometheus runs Debian's with the example's configuration, and asks it all that the example's dashboards do. The
// app's board is behind a router.
func TestPrometheus(t *testing.T) {
	t.Parallel()
	const example = "../../testdata/monitoring"
	l := lab.Up(t, 3, lab.Options{})
	l.Behind(l.Board(3))
	c := start(t, l, 3)
	first, server := c.Board(1), c.Board(2)
	c.Board(3).Containers(0)
	c.deploy("name: shop\nservices:\n  web:\n    image: localhost/web:1\n    x-piccolo: {metrics: 8080/metrics, pin: board3}\n", ok("App shop is running"))
	key := c.piccolo(first, ok(), "key create prometheus --role metrics").Out
	server.Exec("mkdir", "-p", "/run/secrets")
	server.WriteFile("/run/secrets/piccolo-key", key)
	server.Exec("cp", dataDir+"/ca.crt", "/run/secrets/piccolo-ca")
	loaded, err := compose.Load(t.Context(), compose.Options{Files: []string{example + "/compose.yaml"}, Env: map[string]string{"MASTER": first.Address(), "GRAFANA_PASSWORD": "x"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range loaded.Files {
		if text := string(f.Content); strings.Contains(text, "scrape_configs") {
			server.WriteFile("/root/prometheus.yml", strings.Replace(text, "30s", "10s", 1))
		}
	}
	// Unpacked, not installed: the package would start a service on this machine.
	fetch := exec.CommandContext(t.Context(), "sh", "-ec", "apt-get -qq download prometheus; dpkg-deb --fsys-tarfile *.deb | tar -xf - ./usr/bin; tar -cf - -C usr/bin .")
	fetch.Dir = t.TempDir()
	programs, err := fetch.Output()
	if err != nil {
		t.Fatalf("download Debian's prometheus: %v", err)
	}
	c.expectWith(server, string(programs), ok(), "tar", "-C", "/root", "-x")
	c.expect(server, ok(), "sh", "-ec", `curl -sS --cacert /run/secrets/piccolo-ca -H "Authorization: Bearer $(cat /run/secrets/piccolo-key)" https://`+first.Address()+
		`:7443/metrics | grep -E '^(# \w+ )?piccolo_(node|instance|service|alerts|health)' >/root/metrics; /root/promtool check metrics </root/metrics`)
	server.Spawn("/root/prometheus", "--config.file=/root/prometheus.yml", "--storage.tsdb.path=/root/data", "--web.listen-address=127.0.0.1:9090")

	queries := []string{`lab_answer{app="shop", node="board3"} == 42`}
	dashboards, _ := filepath.Glob(example + "/dashboards/*.json")
	for _, file := range dashboards {
		var d struct {
			Panels []struct {
				Type    string
				Targets []struct{ Expr string }
			}
		}
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &d) != nil {
			t.Fatalf("%s is no dashboard: %v", file, err)
		}
		for _, p := range d.Panels {
			for _, q := range p.Targets {
				if p.Type != "logs" && !strings.Contains(q.Expr, "temperature") { // a lab's board has no sensor
					queries = append(queries, strings.NewReplacer("$node", "board3", "$app", "shop").Replace(q.Expr))
				}
			}
		}
	}
	if len(queries) < 20 {
		t.Fatalf("only %d queries", len(queries))
	}
	for _, q := range queries {
		c.Eventually(2*time.Minute, q, func() error {
			if out := server.Do("curl", "-sS", "http://127.0.0.1:9090/api/v1/query?query="+url.QueryEscape(q)).Out; !regexp.MustCompile(`"value":\[`).MatchString(out) {
				return fmt.Errorf("%s; its console ends:\n%s", out, tail(server.Console(), 5))
			}
			return nil
		})
	}
}
