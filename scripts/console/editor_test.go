//go:build lab && long

package console

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/input"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/usagehistory"
	"piccolo.io/piccolo/scripts/lab"
)

const gardenApp = `
name: garden
x-piccolo:
  signals:
    away: {default: false}
    note: {default: none}
services:
  api:
    image: localhost/worker:1
    environment: {GREETING: hello}
    deploy: {update_config: {monitor: 1s}}
  dump:
    image: localhost/worker:1
    command: [worker, -every, 300ms, -exit-after, 1s]
    deploy: {update_config: {monitor: 1s}}
    x-piccolo:
      rules: [{at: "30 2 1 1 *", do: run}]
  alarm:
    image: localhost/worker:1
    deploy: {update_config: {monitor: 1s}}
    x-piccolo:
      rules: [{when: signals.away, do: enable}]
`

// waitInContainer waits until a script prints a text. The lab's images have no shell, so the script runs on the board, in
// the /proc directory of a container whose name begins with prefix.
func (c *cluster) waitInContainer(prefix, script, want string) {
	c.t.Helper()
	script = `cd /proc/$(podman inspect -f '{{.State.Pid}}' $(podman ps -q --filter name=` + prefix + ` | head -1) || echo none) && ` + script
	c.eventually(script+" prints "+want, func() (err error) {
		for _, board := range c.lab.Boards() {
			out, failure := board.TryExec(c.t.Context(), "sh", "-c", script)
			if failure == nil && strings.TrimSpace(out) == want {
				return nil
			}
			err = errors.Join(err, fmt.Errorf("%s prints %q (%v)", board.Name, out, failure))
		}
		return err
	})
}

// waitService waits until the row of a service shows a state.
func (b *browser) waitService(name, state string) {
	b.t.Helper()
	b.waitFor(`[...document.querySelectorAll('li > .service')].some((row) => row.querySelector('button').innerText === ` + quote(name) +
		` && row.querySelector('.state').innerText === ` + quote(state) + `)`)
}

// editFile replaces a text in the editor, and requests the changes.
func (b *browser) editFile(revision int, old, new string) {
	b.t.Helper()
	field := fmt.Sprint("Compose file of revision ", revision)
	b.fill(field, strings.Replace(b.value(field), old, new, 1))
	b.enter("Show the changes")
}

// TestDailyWork edits an app, runs its rules, and finds out why a service is down.
func TestDailyWork(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 1)
	b := c.as(auth.RoleOperator)
	b.open("#/deploy")
	b.fill(pasteField, gardenApp)
	b.click("Show the plan")
	b.click("Deploy garden")
	b.waitText("App garden is running")
	b.part(c, "edit", editVariable)
	b.part(c, "rules", useRules)
	b.part(c, "service", stopAndBreakService)
	b.part(c, "own file", editOwnFile)
	b.part(c, "usage", showUsage)
	b.part(c, "remove", removeApp)
}

func editVariable(c *cluster, b *browser) {
	b.enter("Compose")
	if got := b.value("Compose file of revision 1"); got != gardenApp {
		c.t.Errorf("the editor shows %q", got)
	}
	b.editFile(1, "GREETING:", "GREETING: [")
	b.waitRefusal("compose.yaml")
	b.enter("Discard my changes")
	b.editFile(1, "hello", quote(hostile))
	b.waitText("services.api.environment.GREETING", "replaces")
	b.check("app-edit")
	if got := c.appStatus("garden").Revision; got != 1 {
		c.t.Fatalf("showing the changes made revision %d, want 1", got)
	}
	b.enter("Deploy garden")
	b.waitText("App garden is running: revision 2")
	c.waitInContainer("garden-api", `tr "\0" "\n" <environ | sed -n s/^GREETING=//p`, hostile)

	b.enter("Compose")
	b.editFile(2, "GREETING", "OTHER")
	b.waitText("services.api.environment.OTHER")
	c.lab.Board(1).Exec("piccolo", "app", "scale", "garden", "api=2")
	b.waitText("Revision 3 was deployed while you were editing")
	b.enter("Deploy garden")
	b.waitRefusal("revision 2 is no longer current")
	if got := c.appStatus("garden").Revision; got != 3 {
		c.t.Errorf("an edit of an old revision made revision %d, want 3", got)
	}
	b.enter("Discard my changes")

	b.enter("Revisions")
	b.waitText("services.api.deploy.replicas")
	b.waitNoText("GREETING")
	b.choose("From", "Revision 1")
	b.waitText("services.api.environment.GREETING")
	b.check("app-revisions")
}

func useRules(_ *cluster, b *browser) {
	b.open("#/apps/garden")
	b.waitService("dump", "Idle")
	b.waitService("alarm", "Idle")
	b.enter("Rules")
	b.waitText("30 2 1 1 *", "signals.away")
	b.waitFor(`document.querySelector('td[data-label=Next] time')?.innerText.startsWith('in ')`)
	b.enter("Run dump/run now")
	b.enter("Run now")
	b.waitText("Rule dump/run ran", "worker: 1")
	b.enter("Runs of dump/run")
	b.waitFor(`document.querySelector('td pre')?.innerText.includes('worker: 1')`)
	b.click("Set note")
	b.fill("Value", hostile)
	b.click("Set")
	b.waitText("data-hostile")
	b.click("Set away")
	b.choose("Value", "true")
	b.click("Set")
	b.waitNoDialog()
	b.check("app-rules")
	b.click("Services")
	b.waitService("alarm", "Running")
}

func stopAndBreakService(_ *cluster, b *browser) {
	b.open("#/apps/garden")
	b.enter("api")
	b.enter("Stop api")
	b.enter("Stop")
	b.waitService("api", "Stopped")
	b.waitNoDialog()
	b.enter("Start api")
	b.enter("Start")
	b.waitService("api", "Running")
	b.click("Charts")
	b.waitLoaded()
	b.check("app-charts")

	b.open("#/deploy")
	b.fill(pasteField, `{name: broken, services: {db: {image: "localhost/worker:1", restart: always, command: [worker, -exit-after, 1s, -exit-code, "3"]}}}`)
	b.click("Show the plan")
	b.click("Deploy broken")
	b.waitFor(`/broken\/db is down.*code 3.*worker: 1.*Read the logs of db/s.test(document.getElementById('app-status')?.innerText)`)
	b.waitFor(`/worker: 1.*\(\d+ times\)/.test(document.getElementById('app-status').innerText)`)
	b.check("app-down")
	b.enter("Revisions") // a click could miss: each restart resizes the notice above the tabs
	b.waitNoText("worker: 1")
	b.click("Details")
	b.waitText("worker: 1")
	b.follow("#/events?severity=error")
	b.waitRows("error")
}

const pondApp = `# The pond behind the house.
services:
  pump:
    image: localhost/worker:1
    environment:
      - DEPTH=${DEPTH} # in cm
      - SPEED=slow
    configs: [fish]

    # Fail fast.
    deploy: {update_config: {monitor: 1s}}
configs:
  fish: {content: carp}
`

// editOwnFile edits a file that the command line has deployed with a variable.
func editOwnFile(c *cluster, b *browser) {
	const field = "Compose file of revision 1"
	c.lab.Board(1).Exec("sh", "-c", `printf %s "$0" | DEPTH=80 piccolo deploy -p pond -f -`, pondApp)
	b.open("#/apps/pond")
	b.waitFor(`!performance.getEntriesByType('resource').some((r) => r.name.includes('prism'))`)
	b.click("Compose")
	if got := b.value(field); got != strings.Replace(pondApp, "${DEPTH}", "80", 1) {
		c.t.Errorf("the editor shows:\n%s", got)
	}
	b.waitFor(`document.querySelector('.code .comment').innerText === '# The pond behind the house.'`)
	b.onControl(field, `function () { this.focus(); const at = this.value.indexOf('worker:1') + 8; this.setSelectionRange(at, at); }`, nil)
	// Unlike a keyboard, press would also type the line break that the editor has replaced.
	mustCall(b, input.DispatchKeyEvent, input.DispatchKeyEventParams{Type: "keyDown", Key: "Enter", Text: "\r"})
	b.press("restrat: always")
	b.enter("Show the changes")
	b.waitFor(`document.querySelector('.code [data-error]')?.textContent === '    restrat: always\n'`)
	b.check("app-edit-error")
	b.enter("Discard my changes")
	b.waitFor(`!document.querySelector('.code [data-error]')`)
	b.editFile(1, "slow", "fast")
	b.waitFor(`document.querySelectorAll('.diff li').length === 1`)
	b.check("app-edit-own")
	b.enter("Deploy pond")
	b.waitText("App pond is running: revision 2")
	c.waitInContainer("pond-pump", `echo $(tr "\0" "\n" <environ | grep -E '^(DEPTH|SPEED)' | sort) $(cat root/fish)`, "DEPTH=80 SPEED=fast carp")
}

func showUsage(c *cluster, b *browser) {
	b.open("#/")
	b.waitFor(`/CPU\s+\d+ %\s+Memory\s+\d+ %\s+Disk\s+\d+ %/.test(document.querySelector('.usage')?.innerText)`)
	b.check("overview-usage")
	c.must(lab.Poll(c.t.Context(), 2*timeout, "two samples are taken", func() error {
		list, err := usagehistory.OfNodeServices.Call(c.t.Context(), c.api, usagehistory.HistoryQuery{Name: "board1", Last: time.Hour})
		if got := fmt.Sprint(list, err); !strings.Contains(got, "pond/pump") {
			return errors.New(got)
		}
		return nil
	}))
	const memory = `document.querySelectorAll('.chart figcaption')[1]?.innerText`
	b.open("#/nodes/board1")
	b.waitFor(`/whole node \d.*garden.api \d.*pond.pump \d/s.test(` + memory + `)`)
	b.check("node-stacked")

	limited := c.browser()
	limited.signIn(c.key(auth.Rights{Role: auth.RoleViewer, Apps: []string{"pond"}}))
	limited.open("#/nodes/board1")
	limited.waitFor(memory + `.includes('pond/pump') && !` + memory + `.includes('garden')`)
}

func removeApp(c *cluster, b *browser) {
	b.open("#/apps/pond")
	b.enter("Remove pond")
	b.fill("Name of the app", "garden")
	b.enter("Remove")
	b.waitInDialog("does not match")
	b.check("app-remove")
	c.appStatus("pond")
	b.fill("Name of the app", "pond")
	b.enter("Remove")
	b.waitFor(`location.hash === '#/apps' && !document.querySelector('table').innerText.includes('pond')`)
}
