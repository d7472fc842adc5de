//go:build lab && long

package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

const blogApp = `
name: blog
services:
  web:
    image: localhost/web:1
    ports: ["8081:8080"]
    healthcheck: {disable: true}
    deploy: {update_config: {monitor: 1s}}
  worker:
    image: localhost/worker:1
    deploy: {update_config: {monitor: 1s}}
`

const meterApp = `
name: meter
services:
  sensor:
    image: localhost/sensor:1
    deploy: {update_config: {monitor: 1s}}
`

// appStatus is what the API, not the page, says of an app.
func (c *cluster) appStatus(name string) workload.AppStatus {
	c.t.Helper()
	app, err := c.api.App(c.t.Context(), name)
	c.must(err)
	return app.Value.AppStatus
}

// waitInDialog waits until the open dialog shows a text.
func (b *browser) waitInDialog(text string) {
	b.t.Helper()
	b.waitFor(`document.querySelector('dialog[open]')?.innerText.includes(` + quote(text) + `)`)
}

// lacksControls fails the test for each control whose name begins with one of the words.
func (b *browser) lacksControls(words ...string) {
	b.t.Helper()
	for _, name := range b.controls("") {
		if slices.ContainsFunc(words, func(word string) bool { return strings.HasPrefix(name, word) }) {
			b.t.Errorf("%s has the control %q", eval[string](b, "location.hash"), name)
		}
	}
}

func TestAppsPage(t *testing.T) {
	needsBoards(t)
	c := start(t, 2)
	admin := c.as(auth.RoleAdmin)
	admin.open("#/apps")
	admin.waitText("No apps found")
	c.deploy(blogApp)
	c.deploy(meterApp)
	admin.waitText("web 1/1", "sensor 1/1")
	admin.waitNoText("Deploying")
	admin.waitFor(`/\d %/.test(document.querySelector('table').innerText)`)
	admin.check("apps")
	changeAppByKeyboard(c, admin)

	admin.open("#/apps/" + strings.ReplaceAll(hostile, "&", "%26"))
	admin.waitFor(`document.querySelector('[role=alert]')`)
	admin.check("")

	t.Run("viewer", func(t *testing.T) {
		b := c.with(t).as(auth.RoleViewer)
		b.open("#/apps")
		b.lacksControls("Deploy")
		b.click("blog")
		b.click("web")
		b.waitText("web/1")
		b.lacksControls("Scale", "Restart", "Stop", "Compose", "Logs", "Terminal")
		b.click("Revisions")
		b.waitText("rollback to 1", "services.worker.deploy.replicas")
		b.lacksControls("Roll back", "File")
		b.check("")
		for _, page := range []string{"#/deploy", "#/logs?app=blog", "#/terminal"} {
			b.open(page)
			b.waitText("Access denied")
		}
	})
	t.Run("operator of one app", func(t *testing.T) { operateOneApp(c.with(t)) })
}

func changeAppByKeyboard(c *cluster, b *browser) {
	b.enter("blog")
	b.waitText("App blog is running: revision 1, 2 of 2 instances are ready.")
	b.waitFor(`document.querySelector('.addresses a')?.href.match(/^http:.*:8081\/$/)`)

	b.waitNoText("worker/1")
	b.enter("worker")
	b.enter("Scale worker")
	b.tabTo("Instances")
	b.fill("Instances", "1001")
	b.waitInDialog("Enter a number from 0 to 1000")
	b.fill("Instances", "3")
	b.waitFor(`document.querySelectorAll('dialog .plan li').length === 2`)
	b.waitInDialog("starts")
	b.check("app-scale")
	if got := c.appStatus("blog").Revision; got != 1 {
		c.t.Fatalf("the plan alone made revision %d, want 1", got)
	}
	b.enter("Scale")
	b.waitText("App blog is running: revision 2, 4 of 4 instances are ready.")
	if got := b.focused(); got != "Scale worker" {
		c.t.Errorf("after the dialog the focus is on %q", got)
	}
	b.check("app")

	b.enter("Revisions")
	b.enter("Roll back to revision 1")
	b.waitFor(`document.querySelectorAll('dialog .plan li').length === 2`)
	b.waitInDialog("stops")
	b.enter("Roll back")
	b.waitText("App blog is running: revision 3, 2 of 2 instances are ready.", "rollback to 1")

	generation := c.appStatus("blog").Generation
	b.enter("Stop blog")
	b.waitInDialog("This stops 2 containers. Containers and volumes are kept")
	b.press(kb.Escape)
	b.waitNoDialog()
	if c.appStatus("blog").Generation != generation {
		c.t.Fatal("a dialog that was cancelled changed the app")
	}
	b.enter("Stop blog")
	b.enter("Stop")
	b.waitText("App blog is stopped.")
	b.waitNoDialog()
	b.enter("Start blog")
	b.enter("Start")
	b.waitText("App blog is running")
}

func operateOneApp(c *cluster) {
	b := c.browser()
	b.signIn(c.key(auth.Rights{Role: auth.RoleOperator, Apps: []string{"meter"}}))
	b.open("#/apps/blog")
	b.waitFor(`document.querySelector('[role=alert]')`)
	b.lacksControls("Restart", "Stop")
	b.open("#/apps")
	b.waitText("sensor 1/1")
	b.lacksControls("blog")
	b.click("meter")
	b.waitText("App meter is running", "sensor/1")
	b.lacksControls("Terminal")

	b.click("Update images of meter")
	b.waitInDialog("newer images with the same tags")
	b.click("Update images")
	b.waitText("no registry has a newer image for app meter")
	b.waitNoText("Warnings")
	b.waitNoDialog()

	before, err := c.api.Instances(c.t.Context(), "meter")
	c.must(err)
	b.click("Restart sensor")
	b.waitInDialog("Files outside volumes and bind mounts are lost")
	b.check("")
	b.click("Restart")
	c.eventually("another container runs", func() error {
		now, err := c.api.Instances(c.t.Context(), "meter")
		if err == nil && !slices.ContainsFunc(now.Value, func(i workload.InstanceStatus) bool {
			return i.State == workload.StateRunning && i.Container != before.Value[0].Container
		}) {
			err = fmt.Errorf("there are %+v", now.Value)
		}
		return err
	})
	b.waitText("App meter is running")

	b.open("#/deploy")
	b.fill(pasteField, blogApp)
	b.click("Show the plan")
	b.waitFor(`document.querySelector('[role=alert]')`)
	b.lacksControls("Deploy blog")
	b.fill(pasteField, strings.Replace(meterApp, "monitor: 1s", "monitor: 1m", 1)+"    command: ["+quote(hostile)+"]\n")
	b.click("Show the plan")
	b.waitText("Plan for meter", "replaces")
	b.click("Deploy meter")
	b.waitText("Revision 2 failed and was rolled back to revision 1.")
	b.check("app-failed")
	b.click("Revisions")
	b.waitFor(`document.querySelector('tbody th .state')?.innerText === 'failed'`)
	b.check("app-failed-revisions")
}

// TestOverviewExplainsAnOutage: the overview names the service and the cause, not only the lost board.
func TestOverviewExplainsAnOutage(t *testing.T) {
	c := withoutBoards(t, 2)
	c.deploy(`{name: iot, services: {db: {image: "localhost/web:1", volumes: ["pgdata:/data"], x-piccolo: {pin: board2}}}, volumes: {pgdata: {}}}`)
	c.eventually("iot has settled", func() error {
		if state := c.appStatus("iot").State; state != workload.AppRunning {
			return fmt.Errorf("it is %s", state)
		}
		return nil
	})
	b := c.as(auth.RoleViewer)
	c.kill(1)
	b.waitText("board2 is lost", "iot/db is down and cannot move: its volume pgdata is on board2, which is lost")
	if got := eval[int](b, `document.querySelector('main').innerText.split('iot/db is down').length - 1`); got != 1 {
		t.Errorf("the overview names the outage %d times, want once", got)
	}
	b.open("#/apps")
	b.waitFor(`document.querySelector('td .state.bad')?.innerText === 'Down'`)
	b.click("iot")
	b.waitText("its volume pgdata is on board2", "Check the power and network of board2.")
}
