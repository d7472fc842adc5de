//go:build lab && long

package system

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// slowUpload sends a request whose body takes eight seconds, which the website reads before it answers.
const slowUpload = `{ for i in 1 2 3 4 5 6 7 8; do printf 'a=b&'; touch /run/uploading; sleep 1; done; printf state=ok; } |
	curl -sS -m 60 -o /dev/null -w '%{http_code}' -X POST -T - -H Expect: -H 'Host: shop.example.org' \
		-H 'Content-Type: application/x-www-form-urlencoded' http://` + sharedAddress + `/healthz >/run/upload 2>&1`

const pinnedWebsite = `name: shop
services:
  web:
    image: localhost/web:1
    x-piccolo: {host: shop.example.org, port: 8080, pin: %s}
`

func TestRebootLetsSlowRequestsFinish(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "trixie"}), t: t}}
	master := f.Board(1)
	f.enrol(1)
	f.piccolo(master, ok(), "address add "+sharedAddress)
	var holder *lab.Board
	f.Eventually(recovery, "a node holds the address", func() error {
		list := master.Exec("piccolo", "address", "ls")
		for _, b := range f.Boards() {
			if regexp.MustCompile(sharedAddress + ` +` + b.Name).MatchString(list) {
				holder = b
				return nil
			}
		}
		return errors.New(list)
	})
	var others []*lab.Board
	for _, b := range f.Boards() {
		if b != holder {
			others = append(others, b)
		}
	}
	client := others[0]
	f.deploy(fmt.Sprintf(pinnedWebsite, others[1].Name), ok())
	get := f.website("shop.example.org")
	quick := f.probe("web", 100*time.Millisecond, func(ctx context.Context, _ int) error {
		_, err := get(ctx, "/")
		return err
	})
	f.Eventually(recovery, "the website answers", func() error { return quick.steady(time.Time{}) })

	began := time.Now()
	client.Spawn("sh", "-c", slowUpload)
	f.prints(client, "", "test -e /run/uploading")
	master.Spawn("piccolo", "node", "reboot", holder.Name, "--yes")
	f.Eventually(recovery, "the holder shuts down", func() error {
		if isOn(holder) {
			return errors.New(tail(master.Console(), 10))
		}
		return nil
	})
	f.prints(client, "", "test -s /run/upload")
	if got := client.Exec("cat", "/run/upload"); strings.TrimSpace(got) != "200" {
		t.Errorf("the slow request got %q, want 200", got)
	}
	f.Eventually(recovery, "the website answers", func() error { return quick.steady(time.Now().Add(-time.Second)) })
	all, failed := quick.since(began)
	t.Logf("%d requests in %.0f s", len(all), time.Since(began).Seconds())
	for _, a := range failed {
		t.Errorf("a request of %s failed: %v", a.began.Format(time.StampMilli), a.err)
	}
}
