//go:build lab && long

package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
)

const pumpCompose = `services:
  pump:
    image: localhost/worker:1
    command: [worker, -every, "${EVERY}"]
    environment: {DEPTH: "${DEPTH}"}
    secrets: [key]
    volumes: [./pump.conf:/pump.conf:ro]
    restart: always
    deploy: {update_config: {monitor: 3s}}
secrets:
  key: {external: true}
`

// TestMistakesAreExplained follows a user who forgets a secret, reloads an edit, and deploys a value that fails.
func TestMistakesAreExplained(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 1)
	b := c.as(auth.RoleAdmin)
	b.part(c, "missing secret", addMissingSecret)
	b.part(c, "reload", reloadWhileEditing)
	b.part(c, "overridden variable", editOverriddenVariable)
	b.part(c, "failed deploy", fixFailedDeploy)
	b.part(c, "no instances", scaleToZero)
	b.part(c, "crash loop", watchCrashLoop)
}

func addMissingSecret(c *cluster, b *browser) {
	b.open("#/deploy")
	b.click("Variables")
	b.fill("Variables for the file", "DEPTH=80")
	b.dropFiles(c.projectFolder("well", map[string]string{
		"compose.yaml": pumpCompose, ".env": "EVERY=5s\nDEPTH=10\n", "pump.conf": "speed slow\n",
	}))
	b.waitText("requires secrets or configs that do not exist")
	b.check("deploy-missing-secret")
	b.click("Open Secrets and configs")
	b.click("Add a secret")
	b.fill("Name", "key")
	b.fill("Content", "first key")
	b.click("Add a secret")
	b.waitText("Stored secret key.")

	b.click("Deploy")
	b.waitText("3 files", "They override .env")
	b.click("Show the plan")
	b.click("Deploy well")
	b.waitText("App well is running: revision 1")
}

// reloadIsQuestioned reloads the page, and fails unless the browser asks first. The page then stays.
func (b *browser) reloadIsQuestioned() {
	b.t.Helper()
	b.stays.Store(true)
	defer b.stays.Store(false)
	before := b.questions.Load()
	eval[chromedp.Void](b, "void setTimeout(() => location.reload())")
	b.eventually("the browser asks before it reloads", func() error {
		if b.questions.Load() == before {
			return fmt.Errorf("it has not asked")
		}
		return nil
	})
}

func reloadWhileEditing(c *cluster, b *browser) {
	b.click("Compose")
	b.editProjectFile("pump.conf", "slow", "unsaved")
	b.reloadIsQuestioned()
	b.follow("#/nodes")
	b.reloadIsQuestioned()
	b.follow("#/apps/well?tab=compose&file=pump.conf")
	if got := b.value("pump.conf of revision 1"); got != "speed unsaved\n" {
		c.t.Errorf("after two refused reloads the file is %q", got)
	}
	b.click("Discard my changes")
	b.open("#/deploy")
	if got := b.questions.Load(); got != 2 {
		c.t.Errorf("the browser has asked %d times, want only the two times with an edit", got)
	}
}

func editOverriddenVariable(_ *cluster, b *browser) {
	b.open("#/apps/well?tab=compose")
	b.editProjectFile(".env", "DEPTH=10", "DEPTH=20")
	b.click("Show the changes")
	b.waitText("the new value of DEPTH has no effect, because .piccolo-project.env overrides it")
	b.check("app-edit-overridden")
	b.editProjectFile(".piccolo-project.env", "80", "20")
	b.click("Show the changes")
	b.waitText("services.pump.environment.DEPTH")
	b.waitNoText("has no effect")
	b.click("Discard my changes")
}

func fixFailedDeploy(c *cluster, b *browser) {
	b.open("#/apps/well?tab=compose")
	b.editProjectFile(".env", "5s", "never")
	b.editProjectFile("pump.conf", "slow", "fast")
	b.click("Show the changes")
	b.click("Deploy well")
	b.waitText("Revision 2 failed and was rolled back to revision 1.", "Fix the cause in .env or pump.conf.")
	b.check("app-failed-steps")

	b.click("the output of the replaced containers")
	b.waitFor(`document.querySelector('.log')?.innerText.includes('invalid value "never"')`)
	b.check("logs-replaced")
	b.click("Replaced containers")
	b.waitText("New lines appear", "worker: 1")
	b.waitNoText("invalid value")

	b.open("#/apps/well")
	b.click("what revision 2 changed")
	b.waitText("Changed files", "EVERY=never", "speed slow", "speed fast")
	b.check("app-compare-files")

	b.open("#/apps/well")
	b.click(".env")
	const field = ".env of revision 2"
	b.fill(field, strings.Replace(b.value(field), "never", "4s", 1))
	b.click("Show the changes")
	b.waitText("Plan for well")
	got := eval[string](b, `document.querySelector('.diff').innerText`)
	if !strings.Contains(got, "speed slow") || !strings.Contains(got, "5s") || strings.Contains(got, "never") {
		c.t.Errorf("the plan shows %q, want the changes since revision 1", got)
	}
	b.click("Deploy well")
	b.waitText("App well is running: revision 3")
}

func scaleToZero(_ *cluster, b *browser) {
	b.open("#/apps/well")
	b.click("Scale pump")
	b.fill("Instances", "0")
	b.waitInDialog("stops")
	b.click("Scale")
	b.waitService("pump", "Scaled to 0")
	b.lacksControls("Restart pump", "Start")
	b.check("app-scaled-to-0")
}

func watchCrashLoop(c *cluster, b *browser) {
	b.open("#/deploy")
	b.fill(pasteField, `{name: loop, services: {db: {image: "localhost/worker:1", restart: always,
		command: [worker, -exit-after, 5s, -exit-code, "3"], deploy: {update_config: {monitor: 1s}}}}}`)
	b.click("Show the plan")
	b.click("Deploy loop")
	c.eventually("db runs again after its second crash", func() error {
		list, err := c.api.Instances(c.t.Context(), "loop")
		if err != nil || len(list.Value) != 1 || list.Value[0].Failures < 2 || list.Value[0].State != workload.StateRunning {
			return fmt.Errorf("there are %+v (%v)", list.Value, err)
		}
		return nil
	})
	b.waitFor(`/App loop is failing.*db keeps crashing.*Read the logs of db.*Failing\s+(Ready:\s+)?0 of 1/s` +
		`.test(document.body.innerText) && !document.body.innerText.includes('1 of 1')`)
	b.screenshot("app-crash-loop")
}
