//go:build lab && long

package system

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/scripts/lab/postgres"
)

// gatedDatabase is healthy only while the board has the file /srv/gate/open.
const gatedDatabase = `
name: shop
services:
  db:
    image: localhost/real:1
    init: true
    command: [sh, -ec, "sqlite3 /data/db 'create table if not exists t(x)'; exec sleep infinity"]
    healthcheck: {test: [CMD, test, -e, /gate/open], interval: 1s, start_period: 300s}
    volumes: ["data:/data", "/srv/gate:/gate:ro"]
volumes:
  data: {x-piccolo: {backup: nas}}
`

func TestRestoreWaitsAcrossARestart(t *testing.T) {
	l := lab.Up(t, 1, lab.Options{Base: "trixie", DataMB: 4096})
	c := &cluster{Lab: l, t: t}
	b := l.Board(1)
	b.Do("systemctl", "is-system-running", "--wait")
	hosts := &lab.Cluster{Script: l.Script}
	hosts.Hosts = append(hosts.Hosts, l.Host(1, 0))
	if err := postgres.LoadImage(t.Context(), hosts, hosts.Hosts); err != nil {
		t.Fatal(err)
	}
	b.Exec("sh", "-ec", "mkdir -p /srv/nas /srv/gate; touch /srv/gate/open; piccolo init")
	c.states(ready, isReady, b)
	t.Cleanup(c.explain)
	c.piccolo(b, ok(), "backup target add nas /srv/nas --node board1")
	c.deploy(gatedDatabase, ok())
	c.piccolo(b, ok(), "backup now shop/data")

	// The gate opens only if the command waits a second time.
	out := b.Exec("bash", "-ec", `set -o pipefail
rm /srv/gate/open
piccolo volume restore shop/data --yes --key `+dataDir+`/recovery.key 2>&1 | while read -r line; do
  echo "$line"
  [[ $line == *"starting the services"* ]] || continue
  if ((waits++ == 0)); then systemctl restart piccolo; else touch /srv/gate/open; fi
done
piccolo app show shop`)
	t.Log(out)
	if !strings.Contains(out, "Healthy") {
		t.Error("the command returned before the service was healthy")
	}
	if n := strings.Count(out, "restoring shop/data"); n != 1 {
		t.Errorf("the volume was restored %d times, want once", n)
	}
}
