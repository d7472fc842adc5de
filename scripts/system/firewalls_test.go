//go:build lab && long

package system

import (
	"fmt"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

// corners has a service on each board.
const corners = `
name: corners
services:
  web1: {image: "localhost/web:1", ports: ["8001:8080"], x-piccolo: {pin: board1}}
  web2: {image: "localhost/web:1", ports: ["8002:8080"], x-piccolo: {pin: board2}}
  web3: {image: "localhost/web:1", ports: ["8003:8080"], x-piccolo: {pin: board3}}
`

// TestBesideFirewalls: with Docker on one board, ufw on the second and firewalld on the third, and only the ports of the
// manual open, everything reaches everything, also after each of them has loaded its rules again.
func TestBesideFirewalls(t *testing.T) {
	c := &cluster{Lab: lab.Up(t, 3, lab.Options{Base: "firewalls"}), t: t}
	each := func(commands ...string) {
		for i, command := range commands {
			c.Board(i+1).Exec("sh", "-ec", command)
		}
	}
	for _, b := range c.Boards() {
		b.Do("systemctl", "is-system-running", "--wait")
	}
	each("systemctl start docker",
		"ufw allow 7443/tcp; ufw allow 7946; ufw allow 7947/udp; ufw --force enable",
		"systemctl start firewalld; firewall-cmd --permanent --add-port=7443/tcp --add-port=7946/tcp --add-port=7946-7947/udp; firewall-cmd --reload")
	c.startWithSystemd()
	c.deploy(corners, ok("3 of 3 instances are ready"))
	c.chapter("started", (*cluster).cornersAnswer)
	each("systemctl restart docker", "ufw reload", "firewall-cmd --reload")
	c.chapter("reloaded", (*cluster).cornersAnswer)
	each("systemctl stop docker", "ufw disable; ufw --force enable", "systemctl restart firewalld")
	c.chapter("restarted", (*cluster).cornersAnswer)
}

func (c *cluster) cornersAnswer() {
	for _, b := range c.Boards() {
		for to := 1; to <= 3; to++ {
			c.reaches([]*lab.Board{c.Switch()}, fmt.Sprintf("http://%s:%d/", b.Address(), 8000+to))
			for _, name := range []string{"web", "tasks.web"} {
				c.Eventually(ready, fmt.Sprintf("the container of %s reaches %s%d", b.Name, name, to), func() error {
					_, err := b.TryExec(c.t.Context(), "sh", "-c", fmt.Sprintf("podman exec $(podman ps -q) /app check http://%s%d:8080/healthz", name, to))
					return err
				})
			}
		}
	}
}
