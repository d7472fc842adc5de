//go:build lab && long

package console

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/auth"
)

// runShell starts a container on the last board that has the board's programs, since the lab's images have no shell.
func (c *cluster) runShell(name string) {
	c.t.Helper()
	command := []string{"podman", "run", "--detach", "--name", name, "--network", "none", "--label", "io.piccolo.app=" + hostile}
	for _, dir := range []string{"/usr", "/lib", "/lib64"} {
		if _, err := os.Stat(dir); err == nil {
			command = append(command, "--volume", dir+":"+dir+":ro")
		}
	}
	c.lab.Board(len(c.names)).Exec(append(command, "localhost/worker:1", "worker", "-every", "1h")...)
}

// writeLog adds what a script prints to the log of a container of runShell.
func (c *cluster) writeLog(name, script string, args ...string) {
	c.t.Helper()
	c.lab.Board(len(c.names)).Exec(append([]string{"podman", "exec", name, "sh", "-c", "{ " + script + "; } >/proc/1/fd/1", "sh"}, args...)...)
}

func TestLogsAndTerminalPages(t *testing.T) {
	needsBoards(t)
	c := start(t, 2)
	c.runShell("tools")
	c.deploy(meterApp)
	b := c.as(auth.RoleAdmin)
	readAppLogs(b)
	readContainerLog(c, b)
	useTerminal(c, b)
	endTerminal(c, b)
	followTerminalLink(c, b)
	t.Run("operator of one app", func(t *testing.T) {
		b := c.with(t).browser()
		b.signIn(c.key(auth.Rights{Role: auth.RoleOperator, Apps: []string{"meter"}, Exec: true}))
		b.open("#/logs?app=meter")
		b.waitText("worker: 1")
		if options := eval[string](b, `document.querySelector('[name=source]').textContent`); strings.Contains(options, "tools") {
			t.Errorf("the logs to choose from are %s", options)
		}
		b.open("#/logs?node=board2&container=tools")
		b.waitFor(`document.querySelector('[role=alert]')`)
		b.open("#/terminal?node=board2&container=tools")
		b.click("Connect")
		b.waitText("Disconnected")
		b.waitFor(`document.querySelector('[role=alert]')`)
	})
}

const logLines = `document.querySelectorAll('.log .line').length`

func readAppLogs(b *browser) {
	b.open("#/apps/meter")
	b.enter("Logs of sensor")
	b.waitText("sensor/1@board", "worker: 1")
	b.waitFor(fmt.Sprintf("%s > %d", logLines, eval[int](b, logLines)+1))
	b.check("logs")
	b.tabTo("Search")
	b.press("WORKER: 2")
	b.waitFor(`document.querySelector('.log mark') && [...document.querySelectorAll('.log .text')].every((e) => e.textContent.includes('worker: 2'))`)
	b.tabTo("Follow")
	b.press(" ")
	b.waitNoText("New lines appear")
	b.tabTo("Follow")
	b.press(kb.Tab)
	if got := b.focused(); got != "Log of meter/sensor" {
		b.t.Errorf("after the last field the focus is on %q", got)
	}
	b.choose("Since", "Custom time…")
	b.onControl("Since", `function () {
		const time = document.querySelector('[name=time]');
		time.value = '2999-01-01T00:00';
		time.dispatchEvent(new Event('change'));
	}`, nil)
	b.waitFor(`/^0 lines matching .*\.\s*$/.test(document.getElementById('log-status').textContent)`)
	b.choose("Since", "1 hour ago")
	b.waitFor(logLines)
}

func readContainerLog(c *cluster, b *browser) {
	b.open("#/logs")
	b.choose("Source", "tools on board2")
	b.waitText("worker: 1")
	c.writeLog("tools", `echo "$1"; printf '\033[31mred\033[0m \033[2Jbell\007 \342\200\256turned\n'; printf '%06000d\n' 0`, hostile)
	b.waitText(hostile, "red ␛[2Jbell␇ <U+202E>turned", "(the line has 6000 characters)")
	b.check("")

	c.writeLog("tools", `seq -f 'line %g.' 20000`)
	b.waitText("line 20000.", "The newest 1000 lines")
	if got := eval[int](b, logLines); got != 1000 {
		c.t.Errorf("the page keeps %d lines", got)
	}
	b.fill("Search", "<img src=x")
	b.waitText(hostile, "1 line matching")
	b.check("")
	b.fill("Search", "absent")
	b.waitText("No line matches “absent” so far.")

	b.open("#/logs?node=board2&container=" + strings.ReplaceAll(hostile, "&", "%26"))
	b.waitFor(`document.querySelector('[role=alert]')`)
	b.check("")
}

// typeLine types a line as a keyboard does. press would type each letter twice: it sends the letter as an event of its
// own, also after the terminal has consumed the key.
func (b *browser) typeLine(line string) {
	b.t.Helper()
	for _, letter := range line + kb.Enter {
		key := kb.Keys[letter]
		event := input.DispatchKeyEventParams{Type: "keyDown", Key: key.Key, Code: key.Code, Text: key.Text, WindowsVirtualKeyCode: key.Windows}
		mustCall(b, input.DispatchKeyEvent, event)
		event.Type, event.Text = "keyUp", ""
		mustCall(b, input.DispatchKeyEvent, event)
	}
}

// waitOnScreen waits until the terminal shows a text.
func (b *browser) waitOnScreen(text string) {
	b.t.Helper()
	b.waitFor(`document.querySelector('.xterm-rows')?.textContent.includes(` + quote(text) + `)`)
}

func useTerminal(c *cluster, b *browser) {
	b.open("#/apps/meter")
	if eval[bool](b, `performance.getEntriesByType('resource').some((e) => e.name.includes('xterm'))`) {
		c.t.Error("a page without a terminal loads xterm.js")
	}
	b.open("#/terminal")
	b.enter("tools")
	b.waitText("Connected", hostile)
	b.waitOnScreen("#")
	b.typeLine(`printf '\033[38;2;255;170;0m%s\033[0m <b data-%s>\n' $((6*7)) hostile`)
	b.waitOnScreen("42 <b data-hostile>")
	b.waitFor(`getComputedStyle(document.querySelector('.xterm-rows')).fontFamily.includes('monospace')`)
	b.waitFor(`[...document.querySelectorAll('.xterm-rows span')].some((e) => getComputedStyle(e).color === 'rgb(255, 170, 0)')`)
	b.check("terminal")

	b.typeLine(`while sleep 0.2; do set -- $(stty size); [ $2 -lt 60 ] && echo narrow$((1+1)) || echo wide$((1+1)); done`)
	b.waitOnScreen("wide2")
	b.view(phone, false)
	b.waitOnScreen("narrow2")
	b.click("Ctrl-C")
	b.waitOnScreen("^C")
	b.view(desktop, false)

	b.do(chromedp.KeyEvent(kb.Tab, chromedp.KeyModifiers(chromedp.ModifierShift)))
	if got := b.focused(); got != "Right" {
		c.t.Errorf("after Shift+Tab the focus is on %q", got)
	}
	b.click("Screen reader mode")
	b.tabTo("Terminal input")
	b.typeLine("echo spoken$((1+2))")
	b.waitFor(`document.querySelector('.xterm-accessibility-tree')?.textContent.includes('spoken3')`)
	b.check("")
}

func endTerminal(c *cluster, b *browser) {
	b.typeLine("exit 3")
	b.waitText("Exited with code 3")
	b.enter("Connect")
	b.waitText("Connected")
	b.typeLine("mistyped; exit")
	b.waitText("Exited with code 127")
	b.waitNoText("Some images have no shell")
	b.fill("Command", "cat")
	b.press(kb.Enter)
	b.waitText("Waiting for output")
	b.typeLine("hello")
	b.waitText("Connected")
	b.fill("Command", `sh -c 'echo "two  words"; exit 4'`)
	b.press(kb.Enter)
	b.waitText("Exited with code 4")
	b.waitOnScreen("words")

	b.open("#/apps/meter")
	b.waitText("sensor/1")
	instances, err := c.api.Instances(c.t.Context(), "meter")
	c.must(err)
	b.click("Terminal of sensor/1 on " + instances.Value[0].NodeName)
	b.waitText("Some images have no shell")
	b.check("terminal-no-shell")
}

// followTerminalLink checks that a link starts no shell, even after the clicks of a sign-in.
func followTerminalLink(c *cluster, b *browser) {
	const link = "#/terminal?node=board2&container=tools"
	b.open(link)
	b.waitText("Not connected")
	b.click("Sign out")
	b.waitText("Sign in to Piccolo")
	b.open(link)
	b.click("With a password")
	b.fill("Name", "anna")
	b.fill("Password", c.user("anna", auth.Rights{Role: auth.RoleAdmin}))
	b.submitSignIn()
	b.waitText("Not connected")
	b.click("Connect")
	b.waitText("Connected")
}

// TestLogIsFollowedWhileBoardsDie: a broken stream loses no line and repeats none, and the search moves to another master.
func TestLogIsFollowedWhileBoardsDie(t *testing.T) {
	needsBoards(t)
	c := startMasters(t, 4, 3)
	c.deploy(strings.Replace(meterApp, "deploy: {", "deploy: {mode: global, ", 1))
	b := c.as(auth.RoleOperator)
	b.open("#/logs?app=meter")
	b.choose("Since", "1 hour ago")
	b.fill("Search", "worker")
	b.waitText("matching “worker”", "sensor@board4")
	const lines = `[...document.querySelectorAll('.log .line:not(.piccolo)')].map((e) => e.firstElementChild.dateTime + e.textContent)`
	goesOn := func() {
		b.waitText("New lines appear")
		b.waitFor(fmt.Sprintf("%s.length > %d", lines, len(eval[[]string](b, lines))+3))
	}

	c.kill(3)
	b.waitText("piccolo: ")
	before := eval[[]string](b, lines)
	b.block("/api/v1/logs")
	eval[chromedp.Void](b, "stop()") // breaks the stream, as a change of the network does
	b.waitText("Connection lost. Reconnecting…")
	b.block()
	goesOn()
	after := eval[[]string](b, lines)
	if len(after) < len(before) || !slices.Equal(after[:len(before)], before) || len(slices.Compact(slices.Sorted(slices.Values(after)))) != len(after) {
		t.Errorf("the lines were %q, and are %q", before, after)
	}

	c.kill(0)
	b.waitText("You are now on", "matching “worker”")
	goesOn()
	if search, since := b.value("Search"), b.value("Since"); search != "worker" || since != "60" {
		t.Errorf("at the other master the search is %q since %q minutes", search, since)
	}
	b.check("logs-moved")
}
