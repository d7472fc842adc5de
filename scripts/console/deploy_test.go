//go:build lab && long

package console

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/dom"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/runtime"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
)

const pasteField = "Or paste a Compose file"

// projectFolder makes a folder of that name with files by their paths.
func (c *cluster) projectFolder(name string, files map[string]string) string {
	c.t.Helper()
	dir := filepath.Join(c.t.TempDir(), name)
	for path, content := range files {
		path = filepath.Join(dir, path)
		c.must(os.MkdirAll(filepath.Dir(path), 0o755))
		c.must(os.WriteFile(path, []byte(content), 0o644))
	}
	return dir
}

// chooseFiles answers the file dialog of the input with that id.
func (b *browser) chooseFiles(id string, paths ...string) {
	b.t.Helper()
	element := mustCall(b, runtime.Evaluate, runtime.EvaluateParams{Expression: "document.getElementById(" + quote(id) + ")"})
	mustCall(b, dom.SetFileInputFiles, dom.SetFileInputFilesParams{Files: paths, ObjectID: element.Result.ObjectID})
}

// dropFiles drags files or folders onto the page.
func (b *browser) dropFiles(paths ...string) {
	b.t.Helper()
	data := &input.DragData{Items: []*input.DragDataItem{}, Files: paths, DragOperationsMask: 1}
	for _, step := range []input.DispatchDragEventType{"dragEnter", "dragOver", "drop"} {
		mustCall(b, input.DispatchDragEvent, input.DispatchDragEventParams{Type: step, X: 700, Y: 40, Data: data})
	}
}

// waitRefusal waits until the deploy page refuses with these texts.
func (b *browser) waitRefusal(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.waitFor(`document.getElementById('refusal')?.innerText.includes(` + quote(text) + `)`)
	}
}

func TestDeployPage(t *testing.T) {
	needsBoards(t)
	c := start(t, 1)
	b := c.as(auth.RoleAdmin)
	refuseBadUploads(c, b)
	deployPasted(c, b)
	deployFolder(c, b)
}

func refuseBadUploads(c *cluster, b *browser) {
	b.open("#/deploy")
	b.click("Show the plan")
	b.waitRefusal("No Compose file provided")

	b.fill(pasteField, "name: bad\nservices:\n  web:\n    image: localhost/web:1\n    imagee: x"+hostile+"\n")
	b.click("Show the plan")
	b.waitRefusal("compose.yaml:5", "imagee: x"+hostile)
	b.check("deploy-refused")

	photos := c.projectFolder("photos", map[string]string{"a.png": "\x89PNG\r\n\x1a\n\x00\x00", hostile + ".txt": "Dear diary"})
	b.chooseFiles("choose-folder", photos)
	b.waitRefusal("No Compose file found among these 2 files")
	b.chooseFiles("choose-files", filepath.Join(photos, "a.png"))
	b.waitRefusal("a.png")
	b.dropFiles(filepath.Join(photos, hostile+".txt"))
	b.waitText(hostile + ".txt")
	b.waitRefusal(".txt")
	b.check("")

	// No browser could read this file into memory.
	large := c.projectFolder("large", map[string]string{"compose.yaml": meterApp, "film.mkv": ""})
	c.must(os.Truncate(filepath.Join(large, "film.mkv"), 64<<30))
	b.dropFiles(large)
	b.waitRefusal("but the limit is", "The largest file is film.mkv (64 GiB)")

	if apps, err := c.api.Apps(c.t.Context()); err != nil || len(apps.Value) > 0 {
		c.t.Fatalf("after bad uploads there are the apps %+v (%v)", apps.Value, err)
	}
}

func deployPasted(c *cluster, b *browser) {
	b.open("#/deploy")
	b.tabTo(pasteField)
	b.fill(pasteField, strings.Replace(strings.TrimSpace(blogApp), "8081", "${PORT}", 1))
	b.enter("Variables")
	b.tabTo("Variables for the file")
	b.press("PORT=8082")
	b.enter("Show the plan")
	b.waitText("Plan for blog", "starts")
	if apps, err := c.api.Apps(c.t.Context()); err != nil || len(apps.Value) > 0 {
		c.t.Fatalf("the plan alone made the apps %+v (%v)", apps.Value, err)
	}
	b.fill("App name", "diary")
	b.waitNoText("Deploy blog")
	b.enter("Show the plan")
	b.waitText("Plan for diary")
	b.check("deploy")
	b.enter("Deploy diary")
	b.waitText("App diary is running: revision 1, 2 of 2 instances are ready.", ":8082")
}

func deployFolder(c *cluster, b *browser) {
	dir := c.projectFolder("My Garden", map[string]string{
		"compose.yaml": "\ufeffservices:\r\n  sensor:\r\n    image: ${IMAGE}\r\n    configs: [beds]\r\n" +
			"    deploy: {update_config: {monitor: 1s}}\r\nconfigs:\r\n  beds: {file: conf/beds.txt}\r\n",
		".env": "IMAGE=localhost/sensor:1\n", "conf/beds.txt": hostile, ".git/pack": "",
	})
	c.must(os.Truncate(filepath.Join(dir, ".git/pack"), 1<<30))
	b.open("#/deploy")
	b.chooseFiles("choose-files", filepath.Join(dir, "compose.yaml"), filepath.Join(dir, ".env"))
	b.waitRefusal("")
	b.fill("App name", "alone")
	b.click("Show the plan")
	b.waitRefusal("beds.txt")

	b.dropFiles(dir)
	b.waitText("Plan for mygarden", "3 files", "skipped: .git")
	b.check("deploy-folder")
	b.click("Deploy mygarden")
	b.waitText("App mygarden is running")

	b.open("#/deploy")
	b.chooseFiles("choose-folder", dir)
	b.waitText("App mygarden is up to date", "skipped: .git")
	b.click("Paste a file instead")
	b.fill(pasteField, meterApp)
	b.click("Show the plan")
	b.waitText("Plan for meter")
}

// The pasted file is restored only for the user who typed it.
func TestPastedFileOutlivesTheSession(t *testing.T) {
	c := withoutBoards(t, 1)
	password := c.user("anna", auth.Rights{Role: auth.RoleOperator})
	b := c.browser()
	b.signInAs("anna", password)
	b.click("Deploy")
	b.fill(pasteField, meterApp)
	password += " is new"
	_, err := c.api.PatchUser(t.Context(), "anna", api.UserPatch{Password: &password})
	c.must(err)
	b.waitText("The session has ended")
	b.click("With a password")
	b.fill("Name", "anna")
	b.fill("Password", password)
	b.submitSignIn()
	if got := b.value(pasteField); got != meterApp {
		t.Errorf("after the sign-in the file is %q", got)
	}
	b.click("Sign out")
	b.fill("API key", c.key(auth.Rights{Role: auth.RoleOperator}))
	b.submitSignIn()
	if got := b.value(pasteField); got != "" {
		t.Errorf("another user sees %q, want an empty field", got)
	}
}
