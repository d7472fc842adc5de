//go:build lab && long

package console

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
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
}

func editVariable(c *cluster, b *browser) {
	b.enter("Compose")
	b.editFile(1, "GREETING:", "GREETING: [")
	b.waitRefusal("compose.yaml")
	b.enter("Discard my changes")
	b.editFile(1, "hello", quote(hostile))
	b.waitText("services.api.environment.GREETING", "replaces")
	b.check("app-edit")
	if got := c.appStatus("garden").Revision; got != 1 {
		c.t.Fatalf("showing the changes made revision %d", got)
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
		c.t.Errorf("an edit of an old revision made revision %d", got)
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
	b.check("app-down")
	b.follow("#/events?severity=error")
	b.waitRows("error")
}
