//go:build lab && long

package console

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/store/storetest"
)

var (
	pictures = flag.String("pictures", "", "`directory` for the manual's pictures")
	history  = flag.Duration("history", 0, "how long the demo runs before the first picture, to fill the charts")
)

// TestPictures starts `make demo` and takes the manual's pictures. `make pictures` keeps them.
func TestPictures(t *testing.T) {
	needsBoards(t)
	c := startDemo(t)
	do := func(args ...string) string {
		out, err := c.lab.Run(t.Context(), nil, args...)
		c.must(err)
		return strings.TrimSpace(out)
	}
	c.caFile = fmt.Sprintf("/proc/%s/root/var/lib/piccolo/%s", do("init-pid", "1"), pki.CACrtFile)
	do("exec", "1", "--", "piccolo", "image", "push", "--name", "localhost/busybox:1.37", "/root/real.tar")
	b := c.browser()
	b.signIn(do("exec", "1", "--", "cat", "/var/lib/piccolo/admin.token"))
	dir := cmp.Or(*pictures, t.TempDir())

	// The boards report this machine's CPU usage, so the browser's start must be over before the pictures that show it.
	c.must(lab.Sleep(t.Context(), *history))
	b.waitText("3 of 3", "1 of 1")
	b.waitNoText("cpu_load")
	b.picture(dir, "overview")

	b.open("#/apps/iot")
	b.waitService("db", "Running")
	b.waitText("MiB", "postgres:17", "mosquitto:2")
	b.picture(dir, "services")

	c.must(lab.Sleep(t.Context(), *history/5))
	b.open("#/nodes/board2")
	b.waitFor(`document.querySelector('.chart figcaption')?.innerText.includes('%')`)
	b.picture(dir, "node")

	b.open("#/deploy")
	b.dropFiles(c.projectFolder("dashboard", map[string]string{"compose.yaml": dashboardApp, ".env": "PORT=8081\n", "site/index.html": "<h1>Roof</h1>\n"}))
	b.waitText("Plan for dashboard")
	b.picture(dir, "deploy")
	b.click("Deploy dashboard")
	b.waitText("App dashboard is running")

	b.click("Compose")
	const field = "Compose file of revision 1"
	b.fill(field, strings.Replace(b.value(field), "Europe/Berlin", "Europe/Lisbon", 1))
	b.click("Show the changes")
	b.waitText("services.web.environment.TZ", "replaces")
	b.picture(dir, "edit")
	b.click("Discard my changes")
	do("exec", "1", "--", "piccolo", "app", "rm", "dashboard", "--yes")

	b.open("#/topology")
	b.view(phone, true)
	do("cut", "2", "3")
	b.waitFor(`document.querySelector('.picture .bad-link') && document.querySelector('.picture .cable.weak')`)
	b.picture(dir, "phone")
	b.view(desktop, false)
	do("heal")
	b.waitFor(`!document.querySelector('.picture .bad-link') && document.querySelectorAll('.thing.ok').length === 3`)

	// The last picture shows the loss of two boards, which three masters would not survive.
	do("exec", "1", "--", "piccolo", "node", "demote", "board3")
	do("exec", "1", "--", "piccolo", "node", "demote", "board2")
	b.waitFor(`!document.querySelector('.picture .bad-link') && document.querySelectorAll('.thing.ok').length === 3`)
	do("unplug", "3")
	b.waitFor(`document.querySelector('.picture .cable.cut')`)
	b.waitFor(`!/board1 to board3\s+Reachable/.test(document.body.innerText)`)
	b.picture(dir, "topology")

	do("unplug", "2") // the database's volume has no third copy
	b.open("#/apps/iot")
	b.waitService("db", "Down")
	b.waitService("cache", "Running")
	b.waitService("sensor", "Running")
	b.waitText("MiB")
	b.picture(dir, "app")
}

const dashboardApp = `services:
  web:
    image: localhost/busybox:1.37
    command: [busybox, httpd, -f, -h, /site]
    init: true
    environment:
      TZ: Europe/Berlin
    ports: ["${PORT}:80"]
    volumes: [./site:/site:ro]
    deploy: {replicas: 2, update_config: {monitor: 1s}}
`

// startDemo runs the demo in a lab of its own until the test ends.
func startDemo(t *testing.T) *cluster {
	c := &cluster{t: t, lab: lab.New(t), urls: []string{"https://10.77.0.11:7443"}}
	demo := exec.CommandContext(t.Context(), "../lab/demo")
	demo.Env = append(demo.Environ(), "PICCOLO_LAB="+c.lab.Name, fmt.Sprint("PORT=", storetest.FreePort(t)))
	demo.Stderr, demo.Cancel = os.Stderr, func() error { return demo.Process.Signal(syscall.SIGTERM) }
	out, err := demo.StdoutPipe()
	c.must(err)
	c.must(demo.Start())
	t.Cleanup(func() { _ = demo.Wait() }) // it exits with the signal's code
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), "Press Ctrl-C") {
			return c
		}
	}
	t.Fatal("the demo has failed")
	return nil
}

// picture saves the page as NAME.png, with a palette to keep it small.
func (b *browser) picture(dir, name string) {
	b.t.Helper()
	if secret := regexp.MustCompile(`pic[a1]\.\w|AGE-SECRET|/tmp/`).FindString(b.text()); secret != "" {
		b.t.Fatalf("the page for %s shows %q", name, secret)
	}
	b.do(chromedp.MouseEvent("mouseMoved", 0, 0))
	eval[chromedp.Void](b, "document.activeElement.blur(); scrollTo(0, 0)")
	// In a window of the page's height, the menu reaches the bottom. A node's disks would be those of this machine.
	const height = `[...document.querySelectorAll('h2')].find((h) => h.innerText === 'Disks')?.getBoundingClientRect().top ?? document.documentElement.scrollHeight`
	b.do(chromedp.EmulateViewport(b.width, int64(eval[float64](b, height))))
	defer b.view(b.width, b.dark)
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	picture, err := chromedp.Run(ctx, chromedp.CaptureScreenshot())
	b.must(err)
	reduce := exec.CommandContext(ctx, "pngquant", "--nofs", "--strip", "--speed", "1", "-")
	reduce.Stdin, reduce.Stderr = bytes.NewReader(picture), os.Stderr
	if picture, err = reduce.Output(); err != nil {
		b.t.Fatalf("pngquant: %v (run scripts/deps browser)", err)
	}
	b.must(os.WriteFile(filepath.Join(dir, name+".png"), picture, 0o644))
}
