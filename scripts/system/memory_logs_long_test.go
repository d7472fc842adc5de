//go:build lab && long

package system

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"piccolo.io/piccolo/scripts/lab"
)

const (
	earlierApp = `name: earlier
services:
  worker: {image: "localhost/worker:1"}
`
	loggingApp = `name: shop
x-piccolo: {logs: file}
services:
  chatty: {image: "localhost/worker:1", command: [worker, -every, 1ms]}
`
	crashingApp = `name: crash
services:
  once: {image: "localhost/worker:1", command: [worker, -every, 1h, -exit-after, 1s, -exit-code, "3"], restart: "no"}
`
)

// TestLogsInMemory switches a running cluster to logs in memory, and reads them across rotations, a stopped daemon and a
// power cut.
func TestLogsInMemory(t *testing.T) {
	for _, base := range []string{"bookworm", "trixie"} {
		t.Run(base, func(t *testing.T) {
			f := &fleet{cluster: &cluster{Lab: lab.Up(t, 1, lab.Options{Base: base}), t: t}}
			b := f.Board(1)
			f.enrol(1)
			b.Exec("mount", "-o", "remount,size=48m", "/run") // as on a board with 512 MB
			const driver = "podman inspect --format '{{.HostConfig.LogConfig.Type}}' $(podman ps -q --filter label=io.piccolo.app=%s)"
			f.deploy(earlierApp, ok())
			before := f.running(b)
			f.apply(ok(), set("log_storage", "memory"))
			f.prints(b, `"previous-logs":"memory"`, "cat "+dataDir+"/cache/plan")
			f.same(before, f.running(b))
			f.deploy(loggingApp, ok())
			f.prints(b, "journald", fmt.Sprintf(driver, "earlier"))
			f.prints(b, "k8s-file", fmt.Sprintf(driver, "shop"))

			// consecutive returns the first and last number of the worker's lines.
			consecutive := func(what, text string) (first, last int) {
				t.Helper()
				for i, line := range regexp.MustCompile(`worker: (\d+)["\n]`).FindAllStringSubmatch(text, -1) {
					n, _ := strconv.Atoi(line[1])
					if i == 0 {
						first = n
					} else if n != last+1 {
						t.Fatalf("%s: line %d follows line %d", what, n, last)
					}
					last = n
				}
				return first, last
			}
			const perFile = 48 << 20 / 256 / 60 // lines
			followed := b.Exec("sh", "-c", fmt.Sprint("piccolo logs -f --tail 1 shop | head -n ", 4*perFile))
			if first, last := consecutive("logs -f", followed); last-first < 3*perFile {
				t.Errorf("logs -f has only lines %d to %d", first, last)
			}
			if first, last := consecutive("logs", f.piccolo(b, ok(), "logs shop").Out); first == 1 || last-first < perFile || last-first > 3*perFile {
				t.Errorf("logs has lines %d to %d, want one or two files", first, last)
			}
			if first, last := consecutive("forwarding", b.Exec("cat", "/var/log/piccolo/shop.log")); first != 1 || last < 3*perFile {
				t.Errorf("lines %d to %d were forwarded", first, last)
			}
			f.prints(b, "inactive", "systemctl is-active podman.service || true")

			before = f.running(b)
			b.Exec("systemctl", "stop", "piccolo")
			const inode = "$(stat -c %i /run/piccolo-logs/*/ctr.log)"
			f.prints(b, "", "test "+inode+" != "+strings.TrimSpace(b.Exec("sh", "-c", "echo "+inode)))
			b.Exec("systemctl", "start", "piccolo")
			f.same(before, f.running(b))
			f.prints(b, "gap: ", "grep gap: /var/log/piccolo/shop.log")

			f.deploy(crashingApp, ok(), "--detach")
			f.prints(b, "worker: 1", "cat "+dataDir+"/cache/previous-logs/crash,once,1")
			f.shows(b, "logs --previous crash", "worker: 1")
			ids := b.Exec("podman", "ps", "-q", "--filter", "label=io.piccolo.app=shop")
			b.Exec("sync", "-f", "/.lab/system")
			b.PowerCut()
			b.Start()
			f.shows(b, "logs --previous crash", "worker: 1")
			f.shows(b, "logs --tail 1 shop", "worker: ")
			f.prints(b, ids, "podman ps -q")

			f.piccolo(b, ok(), "app rm shop")
			f.piccolo(b, ok(), "app rm crash")
			f.prints(b, "", `test -z "$(ls /run/piccolo-logs)"`)
			f.prints(b, "", `test -z "$(ls `+dataDir+`/cache/previous-logs)"`)
		})
	}
}
