//go:build lab && long

package console

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/pki"
)

// browser is one Chromium with one tab and a profile of its own. A method that fails ends the test. So does, at the
// test's end, any error in the browser's console: an uncaught exception, a violation of the content policy, a missing file.
type browser struct {
	t   *testing.T
	ctx context.Context
	// url is where open goes: at first the first master.
	url   string
	width int64
	dark  bool
	// questions counts how often the browser has asked before leaving a page. It then leaves, unless stays is set.
	questions atomic.Int32
	stays     atomic.Bool

	mu      sync.Mutex
	errors  []string
	dropped []string // files of the console that did not arrive, and why
	allowed []*regexp.Regexp
}

// browser starts a Chromium that ends with the test. It accepts only certificates that come with the cluster's CA.
func (c *cluster) browser() *browser {
	c.t.Helper()
	program, err := exec.LookPath("chromium")
	if err != nil {
		c.t.Fatalf("%v: run scripts/deps browser", err)
	}
	text, err := os.ReadFile(c.caFile)
	c.must(err)
	ca, err := pki.ParseCACertificate(text)
	c.must(err)
	key := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.WSURLReadTimeout(timeout),
		chromedp.Flag("no-sandbox", os.Geteuid() == 0),
		chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.*, EXCLUDE localhost, EXCLUDE 10.77.0.*"),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(key[:])),
		chromedp.Flag("lang", "en-GB"), chromedp.Flag("hide-scrollbars", true))
	if c.lab != nil {
		nsenter, err := exec.LookPath("nsenter")
		c.must(err)
		options = append(options, chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) {
			cmd.Path, cmd.Args = nsenter, append([]string{nsenter, "--net=" + c.switchNamespace(), "--"}, cmd.Args...)
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		}))
	}
	b := &browser{t: c.t, url: c.urls[0]}
	allocator, free := chromedp.NewExecAllocator(context.Background(), options...)
	ctx, stop := chromedp.NewContext(allocator, chromedp.WithListener(b.record))
	b.ctx = ctx
	c.t.Cleanup(func() {
		stop()
		free()
		for _, text := range b.drainErrors() {
			c.t.Errorf("the browser's console: %s", text)
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, text := range b.dropped {
			c.t.Log(text)
		}
	})
	c.must(chromedp.Do(ctx))
	mustCall(b, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	b.view(desktop, false)
	return b
}

// part runs a subtest in this browser, so that a failure does not end the other parts.
func (b *browser) part(c *cluster, name string, run func(*cluster, *browser)) {
	parent := b.t
	defer func() { b.t = parent }()
	parent.Run(name, func(t *testing.T) {
		b.t = t
		run(c.with(t), b)
	})
}

// record keeps the errors of the browser's console, and answers its questions.
func (b *browser) record(event any) {
	var text string
	switch e := event.(type) {
	case *page.EventJavascriptDialogOpening:
		if e.Type != "beforeunload" {
			text = "a script opened a dialog: " + e.Message
		}
		go func() { // a listener must not wait for the browser
			_, _ = call(b, page.HandleJavaScriptDialog, page.HandleJavaScriptDialogParams{Accept: !b.stays.Load()})
			b.questions.Add(1)
		}()
	case *runtime.EventExceptionThrown:
		text = describe(e.ExceptionDetails)
	case *runtime.EventConsoleAPICalled:
		if e.Type == "error" || e.Type == "assert" {
			for _, arg := range e.Args {
				text += cmp.Or(arg.Description, string(arg.Value)) + " "
			}
		}
	case *log.EventEntryAdded:
		if strings.Contains(e.Entry.Text, "net::ERR_") && strings.Contains(e.Entry.URL, "/ui/") {
			b.mu.Lock()
			b.dropped = append(b.dropped, e.Entry.Text+" "+e.Entry.URL)
			b.mu.Unlock()
		}
		if e.Entry.Level == "error" && (e.Entry.Source != "network" || faultyAnswer(e.Entry.URL, e.Entry.Text)) {
			text = e.Entry.Text + " " + e.Entry.URL
		}
	}
	if text != "" {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.errors = append(b.errors, text)
	}
}

// faultyAnswer leaves out what a page must cope with: the API's refusals, and a master that is gone.
func faultyAnswer(url, text string) bool {
	return strings.Contains(text, "status of 500") || strings.Contains(text, "status of") && !strings.Contains(url, "/api/v1/")
}

func describe(e *runtime.ExceptionDetails) string {
	if e.Exception == nil {
		return e.Text
	}
	return fmt.Sprintf("%s %s %s (%s:%d)", e.Text, e.Exception.Description, e.Exception.Value, e.URL, e.LineNumber+1)
}

// allowError lets the console have errors that match a regular expression.
func (b *browser) allowError(pattern string) {
	b.allowed = append(b.allowed, regexp.MustCompile(pattern))
}

// drainErrors returns the console's errors that are not allowed, and forgets them.
func (b *browser) drainErrors() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	found := slices.DeleteFunc(b.errors, func(text string) bool {
		return slices.ContainsFunc(b.allowed, func(r *regexp.Regexp) bool { return r.MatchString(text) })
	})
	b.errors = nil
	return found
}

// must ends the test on an error, with what the page shows.
func (b *browser) must(err error) {
	b.t.Helper()
	if err != nil {
		text, _ := evaluate[string](b, "document.body.innerText")
		b.t.Fatalf("%v\nthe page shows:\n%.4000s", err, text)
	}
}

// do runs actions of chromedp.
func (b *browser) do(actions ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	b.must(chromedp.Do(ctx, actions...))
}

// call runs a command of the DevTools protocol.
func call[P, R any](b *browser, command cdp.Command[P, R], params P) (R, error) {
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	return chromedp.Call(ctx, command, params)
}

func mustCall[P, R any](b *browser, command cdp.Command[P, R], params P) R {
	b.t.Helper()
	result, err := call(b, command, params)
	b.must(err)
	return result
}

// evaluate returns the value of a JavaScript expression, or of its promise.
func evaluate[T any](b *browser, expression string) (T, error) {
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	return chromedp.Run(ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
}

// eval is evaluate for an expression that must succeed.
func eval[T any](b *browser, expression string) T {
	b.t.Helper()
	value, err := evaluate[T](b, expression)
	b.must(err)
	return value
}

// quote is a text as JavaScript.
func quote(text string) string {
	quoted, _ := json.Marshal(text)
	return string(quoted)
}

// eventually tries until there is no problem. It pauses longer than lab.Poll, since each try costs the browser work.
func (b *browser) eventually(what string, problem func() error) {
	b.t.Helper()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(timeout); ; <-tick.C {
		err := problem()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			b.must(fmt.Errorf("wait until %s: not within %s: %w", what, timeout, err))
		}
	}
}

// waitFor waits until a JavaScript expression is truthy.
func (b *browser) waitFor(expression string) {
	b.t.Helper()
	b.eventually(expression, func() error {
		holds, err := evaluate[bool](b, "!!("+expression+")")
		if err == nil && !holds {
			err = fmt.Errorf("it is not so")
		}
		return err
	})
}

// text is what the page shows.
func (b *browser) text() string { b.t.Helper(); return eval[string](b, "document.body.innerText") }

// waitText waits until the page shows each of the texts.
func (b *browser) waitText(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.waitFor("document.body.innerText.includes(" + quote(text) + ")")
	}
}

// waitNoText waits until the page does not show a text.
func (b *browser) waitNoText(text string) {
	b.t.Helper()
	b.waitFor("!document.body.innerText.includes(" + quote(text) + ")")
}

// open reloads the console at a route such as "#/apps/shop", and waits until the page has loaded its data.
func (b *browser) open(route string) {
	b.t.Helper()
	b.do(chromedp.Navigate("about:blank"), chromedp.Navigate(b.url+"/ui/"+route))
	b.waitLoaded()
}

func (b *browser) waitLoaded() {
	b.t.Helper()
	b.waitFor(`document.querySelector('main h1') && !document.querySelector('[aria-busy=true]')`)
}

// signIn signs in with a token, and ends at the overview.
func (b *browser) signIn(token string) {
	b.t.Helper()
	b.open("#/")
	b.fill("API key", token)
	b.submitSignIn()
}

// signInAs signs in with a password.
func (b *browser) signInAs(name, password string) {
	b.t.Helper()
	b.open("#/")
	b.click("With a password")
	b.fill("Name", name)
	b.fill("Password", password)
	b.submitSignIn()
}

func (b *browser) submitSignIn() {
	b.t.Helper()
	b.click("Sign in")
	b.waitFor(`document.querySelector('nav')`)
	b.waitLoaded()
}
