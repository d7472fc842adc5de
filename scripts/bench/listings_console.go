package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"time"

	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/scripts/lab"
)

const masterURL = "https://" + lab.FirstAddress + ":7443"

// consolePages lists the routes of the pages in the menu, and of one app, volume and node.
func consolePages() []string {
	return []string{
		"", "apps", "apps/app2", "deploy", "logs?app=app1", "volumes", "volumes/app2%2Fdata", "secrets", "images",
		"topology", "nodes", "nodes/board2", "forecast", "network", "upgrades", "events", "operations", "alerts",
		"users", "audit",
	}
}

// pageShown is a promise of the time at which the browser has drawn a new page that is no longer loading anything.
const pageShown = `new Promise((resolve) => {
	const observer = new MutationObserver(check);
	function check() {
		if (!document.querySelector('main h1:not([data-left])') || document.querySelector('[aria-busy=true]')) return;
		observer.disconnect();
		requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
	}
	observer.observe(document, {subtree: true, childList: true, attributes: true});
	check();
})`

// followLink takes a route, goes there, and returns the milliseconds until the page is shown.
const followLink = `(async () => {
	document.querySelector('main h1').dataset.left = '';
	const began = performance.now();
	location.hash = %q;
	return await ` + pageShown + ` - began;
})()`

// signIn takes a token.
const signIn = `import('./state.js').then((state) => state.signIn({token: %q})).then(() => 0)`

// measureConsole times the console's pages in Chromium.
func (h *household) measureConsole(ctx context.Context) error {
	ctx, stop, err := h.openBrowser(ctx)
	if err != nil {
		return err
	}
	defer stop()
	load := func(ctx context.Context) (time.Duration, error) {
		if err := chromedp.Do(ctx, chromedp.Navigate("about:blank"), chromedp.Navigate(masterURL+"/ui/")); err != nil {
			return 0, err
		}
		return evaluate(ctx, pageShown)
	}
	if _, err := load(ctx); err != nil {
		return fmt.Errorf("open the console: %w", err)
	}
	if _, err := evaluate(ctx, fmt.Sprintf(signIn, h.admin)); err != nil {
		return fmt.Errorf("sign in: %w", err)
	}
	if err := h.measureRow(ctx, "console, reload", h.atRest(load)); err != nil {
		return err
	}
	for _, route := range consolePages() {
		err := h.measureRow(ctx, "console, #/"+route, func(ctx context.Context) (time.Duration, error) {
			if _, err := evaluate(ctx, fmt.Sprintf(followLink, "#/no-such-page")); err != nil {
				return 0, err
			}
			if err := pause(ctx); err != nil { // the previous page's requests end meanwhile
				return 0, err
			}
			return evaluate(ctx, fmt.Sprintf(followLink, "#/"+route))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// evaluate returns the milliseconds that a JavaScript promise resolves to.
func evaluate(ctx context.Context, promise string) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	milliseconds, err := chromedp.Run(ctx, chromedp.Evaluate[float64](promise, chromedp.EvalAwaitPromise))
	return time.Duration(milliseconds * float64(time.Millisecond)), err
}

// openBrowser starts Chromium on the lab's switch, and returns the context of its tab. It trusts the cluster's CA.
func (h *household) openBrowser(ctx context.Context) (_ context.Context, stop func(), _ error) {
	program, err := exec.LookPath("chromium")
	if err != nil {
		return nil, nil, fmt.Errorf("%w: run scripts/deps browser", err)
	}
	nsenter, err := exec.LookPath("nsenter")
	if err != nil {
		return nil, nil, err
	}
	text, err := os.ReadFile(h.master().path("/var/lib/piccolo/" + pki.CACrtFile))
	if err != nil {
		return nil, nil, err
	}
	ca, err := pki.ParseCACertificate(text)
	if err != nil {
		return nil, nil, err
	}
	key := sha256.Sum256(ca.RawSubjectPublicKeyInfo)
	options := append(slices.Clone(chromedp.DefaultExecAllocatorOptions[:]),
		chromedp.ExecPath(program), chromedp.DisableGPU, chromedp.NoSandbox, chromedp.WindowSize(1280, 800),
		chromedp.Flag("disable-component-update", true), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE "+lab.FirstAddress),
		chromedp.Flag("ignore-certificate-errors-spki-list", base64.StdEncoding.EncodeToString(key[:])),
		chromedp.ModifyCmdFunc(func(cmd *exec.Cmd) {
			cmd.Path = nsenter
			cmd.Args = append([]string{nsenter, "--net=" + h.lab.SwitchNamespace(), "--"}, cmd.Args...)
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		}),
	)
	ctx, free := chromedp.NewExecAllocator(ctx, options...)
	ctx, closeTab := chromedp.NewContext(ctx)
	stop = func() {
		closeTab()
		free()
	}
	if err := chromedp.Do(ctx); err != nil {
		stop()
		return nil, nil, fmt.Errorf("start Chromium: %w", err)
	}
	return ctx, stop, nil
}
