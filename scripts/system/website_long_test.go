//go:build lab && long

package system

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

const restrictedApp = `
name: private
services:
  web:
    image: localhost/web:1
    x-piccolo: {pin: board2, host: private.test, port: 8080, basic_auth: users, allow_from: [%s]}
`

// TestRestrictedWebsite checks that a node enforces the restrictions without a master.
func TestRestrictedWebsite(t *testing.T) {
	f := &fleet{cluster: &cluster{Lab: lab.Up(t, 2, lab.Options{Base: "trixie"}), t: t}}
	master, sub := f.Board(1), f.Board(2)
	f.enrol(1)
	answers := func(want string, from *lab.Board, login string) {
		t.Helper()
		f.Eventually(recovery, "status "+want+" for "+login+" on "+from.Name, func() error {
			got := from.Do("curl", "-sk", "--noproxy", "*", "-m", "20", "-o", "/dev/null", "-w", "%{http_code}", "-u", login,
				"--resolve", "private.test:443:"+sub.Address(), "https://private.test/").Out
			if strings.TrimSpace(got) != want {
				return fmt.Errorf("got %s", got)
			}
			return nil
		})
	}
	f.expectWith(master, "ann:one\n", ok(), "piccolo", "secret", "create", "users", "-")
	f.deployText("private", fmt.Sprintf(restrictedApp, sub.Address()))
	answers("200", sub, "ann:one")
	answers("403", f.Switch(), "ann:one")
	f.expectWith(master, "two\n", fails(2, "USER:PASSWORD"), "piccolo", "secret", "create", "users", "-")
	f.expectWith(master, "ann:two\n", ok(), "piccolo", "secret", "create", "users", "-")
	answers("200", sub, "ann:two")
	answers("401", sub, "ann:one")

	master.PowerCut()
	sub.Sync()
	sub.PowerCut()
	sub.Start()
	answers("200", sub, "ann:two")
	answers("401", sub, "ann:one")
	answers("403", f.Switch(), "ann:two")
}
