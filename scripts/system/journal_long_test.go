//go:build lab && long

package system

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

const journaled = `name: shop
x-piccolo: {logs: file}
services:
  chatty: {image: "localhost/worker:1", command: [worker, -every, 10ms]}
  silent: {image: "localhost/worker:1", command: [worker, -every, 24h]}
`

// TestLogsFromJournal checks that every line is forwarded once and in order while Podman's service is not running.
func TestLogsFromJournal(t *testing.T) {
	for _, base := range []string{"bookworm", "trixie"} {
		t.Run(base, func(t *testing.T) {
			f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: base}), t: t}}
			b := f.Board(1)
			f.enrol(1)
			f.deploy(journaled, ok("App shop is running"))
			sleeps := func() {
				f.Eventually(ready, "Podman's service exits", func() error {
					if strings.TrimSpace(b.Do("systemctl", "is-active", "podman.service").Out) != "inactive" {
						return errors.New("it is still running")
					}
					return nil
				})
			}
			arrived := func() int {
				lines := regexp.MustCompile(`worker: (\d+)"`).FindAllStringSubmatch(b.Do("grep", "chatty", "/var/log/piccolo/shop.log").Out, -1)
				for i, line := range lines {
					if line[1] != strconv.Itoa(i+1) {
						t.Fatalf("line %d is %s", i+1, line[0])
					}
				}
				return len(lines)
			}
			reaches := func(want int) {
				f.Eventually(ready, "the lines arrive", func() error {
					if got := arrived(); got < want {
						return fmt.Errorf("%d of %d", got, want)
					}
					return nil
				})
			}
			sleeps()
			reaches(arrived() + 100)

			b.Exec("systemctl", "restart", "piccolo")
			reaches(arrived() + 300)
			b.Kill("journalctl")
			reaches(arrived() + 300)
			sleeps()

			f.piccolo(b, ok(), "app rm shop")
			f.Eventually(ready, "journalctl exits", func() error {
				if strings.Contains(b.Do("sh", "-c", "cat /proc/[0-9]*/comm").Out, "journalctl") {
					return errors.New("it is still running")
				}
				return nil
			})
			last := strings.TrimSpace(b.Exec("sh", "-c", `journalctl -o cat | grep -c '^worker: '`))
			written, _ := strconv.Atoi(last)
			reaches(written - 1) // one line is from the silent service
			if out := b.Do("grep", "gap: ", "/var/log/piccolo/shop.log").Out; out != "" {
				t.Errorf("a gap was reported: %s", out)
			}
		})
	}
}
