//go:build lab && long

package system

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// ssoApp runs this machine's oauth2-proxy, which needs its C library. The user ann has the password "one".
const ssoApp = `
name: sso
services:
  auth:
    image: localhost/worker:1
    entrypoint: [/oauth2-proxy]
    command: [--http-address=:4180, --reverse-proxy, --upstream=static://202, --set-xauthrequest, --htpasswd-file=/users,
      --provider=github, --client-id=unused, --client-secret=unused, --cookie-secret=0123456789abcdef]
    volumes: ["/root/oauth2-proxy:/oauth2-proxy:ro", "/root/users:/users:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
    deploy: {update_config: {monitor: 500ms}}
    x-piccolo: {pin: board1}
`

const wikiApp = `
name: wiki
services:
  web:
    image: localhost/web:1
    deploy: {update_config: {monitor: 500ms}}
    x-piccolo:
      pin: board2
      host: wiki.test
      port: 8080
      forward_auth: {address: "http://auth.sso:4180/oauth2/auth", headers: [X-Auth-Request-User]}
`

// TestLoginService checks that every node asks a login service in another app, and that one of 1.0 serves nobody.
func TestLoginService(t *testing.T) {
	path, err := exec.LookPath("oauth2-proxy")
	if err != nil {
		t.Fatalf("%v: see docs/dev/testing.md", err)
	}
	program, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	l := lab.Up(t, 2, lab.Options{})
	master, sub := l.Board(1), l.Board(2)
	master.WriteFile("/root/oauth2-proxy", string(program))
	master.Exec("chmod", "755", "/root/oauth2-proxy")
	master.WriteFile("/root/users", "ann:{SHA}/gW83NxJKAEngaXxoqd8u1OY4QY=\n")
	programs(t, l)
	choose(master, "today")
	m := &mixed{cluster: start(t, l, 2)}
	for _, b := range m.Boards() {
		b.Containers(0)
	}
	m.piccolo(master, ok("Saved"), "ca save /root/ca.crt")
	answers := func(want string, node *lab.Board, login string) {
		t.Helper()
		m.Eventually(recovery, "status "+want+" for "+login+" from "+node.Name, func() error {
			got := master.Do("curl", "-s", "--cacert", "/root/ca.crt", "--noproxy", "*", "-m", "20", "-o", "/dev/null", "-w", "%{http_code}",
				"-u", login, "--resolve", "wiki.test:443:"+node.Address(), "https://wiki.test/").Out
			if got = strings.TrimSpace(got); got == "200" && want != "200" {
				t.Fatalf("%s has served the website to %s", node.Name, login)
			} else if got != want {
				return fmt.Errorf("got %s", got)
			}
			return nil
		})
	}

	m.deploy(ssoApp, ok("App sso is running"))
	m.deploy(wikiApp, fails(4, "piccolo on board2 is too old for forward_auth"))
	m.install("today", sub)
	m.deploy(wikiApp, ok("App wiki is running"))
	for _, node := range m.Boards() {
		answers("200", node, "ann:one")
		answers("401", node, "ann:two")
	}

	// Without a master, the older program has only the plan that today's has saved.
	master.Kill(lab.Piccolo)
	choose(sub, string(format5))
	sub.Kill(lab.Piccolo)
	run(sub)
	answers("503", sub, "ann:two")
	run(master)
	m.online(sub)
	answers("503", sub, "ann:two")
	answers("200", master, "ann:one")
	m.install("today", sub)
	answers("200", sub, "ann:one")

	m.piccolo(master, ok(), "app rm sso --yes")
	answers("503", sub, "ann:two")
}
