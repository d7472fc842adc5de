//go:build lab && long

package console

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/auth"
)

// lockCompose has a service that runs only while its secret begins with "good". It uses the board's shell.
const lockCompose = `name: lock
services:
  door:
    image: localhost/worker:1
    entrypoint: [/usr/bin/sh, -c, "grep -q ^good /run/secrets/key && exec sleep 1d"]
    environment: {LIGHT: dim}
    secrets: [key]
    volumes: [%s]
    restart: always
    stop_grace_period: 1s
    deploy: {update_config: {monitor: 3s}}
secrets:
  key: {external: true}
`

func TestPlansAndRollbacksNameChangedSecrets(t *testing.T) {
	needsBoards(t)
	t.Parallel()
	c := start(t, 1)
	var programs []string
	for _, dir := range []string{"/usr", "/lib", "/lib64"} {
		if _, err := os.Stat(dir); err == nil {
			programs = append(programs, quote(dir+":"+dir+":ro"))
		}
	}
	c.lab.Board(1).Exec("sh", "-c", "printf good-leaked | piccolo secret create key")
	b := c.as(auth.RoleAdmin)
	changeKey := func(value, status string) {
		b.open("#/secrets")
		b.click("Change secret key")
		b.fill("Content", value)
		b.click("Change")
		b.waitText("Stored secret key.")
		b.open("#/apps/lock")
		b.waitText(status)
	}
	wantKey := func(value string) { c.waitInContainer("lock-door", "cat root/run/secrets/key", value) }
	b.open("#/deploy")
	b.fill(pasteField, fmt.Sprintf(lockCompose, strings.Join(programs, ", ")))
	b.click("Show the plan")
	b.click("Deploy lock")
	b.waitText("App lock is running: revision 1")
	b.click("Compose")
	b.editFile(1, "dim", "bright")
	b.click("Deploy lock")
	b.waitText("App lock is running: revision 2")
	changeKey("good-new", "App lock is running: revision 3")

	b.click("Revisions")
	b.waitText("services.door: secret key changed") // the comparison moves the buttons below it
	b.click("Roll back to revision 2")
	b.waitInDialog("secret key gets its earlier value again")
	b.waitInDialog("secret key changed")
	b.click("Cancel")
	b.click("Roll back to revision 1")
	b.waitInDialog("secret key keeps its current value")
	b.waitInDialog("services.door.environment.LIGHT")
	b.check("app-rollback")
	b.click("Roll back")
	b.waitText("App lock is running: revision 4")
	wantKey("good-new")

	changeKey("bad", "Revision 5 failed and was rolled back to revision 4.")
	wantKey("good-new")
	b.check("app-failed-secret")
	b.waitNoText("Fix the cause in")
	b.click("what revision 5 changed")
	b.waitText("secret key changed")
	b.click("Compose")
	b.editFile(4, "dim", "off")
	b.waitText("services.door.environment.LIGHT", "secret key changed")
	if text := b.text(); strings.Contains(text, "good-") {
		t.Errorf("the page shows a secret:\n%s", text)
	}
}
