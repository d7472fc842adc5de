//go:build lab && long

package console

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// The widths of a window, in pixels.
const phone, desktop = 390, 1280

func scheme(dark bool) string {
	if dark {
		return "dark"
	}
	return "light"
}

// view sets the window's width and the colour scheme.
func (b *browser) view(width int64, dark bool) {
	b.t.Helper()
	b.width, b.dark = width, dark
	b.do(chromedp.EmulateViewport(width, 800))
	mustCall(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
		{Name: "prefers-color-scheme", Value: scheme(dark)}, {Name: "prefers-reduced-motion", Value: "reduce"},
	}})
	// What observes sizes draws in the next frame.
	eval[bool](b, `new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(() => done(true))))`)
}

// check fails the test for each fault of the page as it is now, on a dark phone and on a light desktop. With
// -screenshots it saves NAME-WIDTH-SCHEME.png of both, unless name is empty.
func (b *browser) check(name string) {
	b.t.Helper()
	width, dark := b.width, b.dark
	for _, w := range []int64{phone, desktop} {
		b.view(w, w == phone)
		for _, fault := range b.faults() {
			b.t.Errorf("%s %s at %d px, %s: %s", name, eval[string](b, "location.hash"), w, scheme(b.dark), fault)
		}
		b.screenshot(name)
	}
	b.view(width, dark)
}

// faults are axe-core's violations, sideways scrolling, and hostile text that became an element.
func (b *browser) faults() []string {
	b.t.Helper()
	if eval[bool](b, "!window.axe") {
		axe, err := os.ReadFile("testdata/axe-core/axe.min.js")
		b.must(err)
		eval[chromedp.Void](b, string(axe))
	}
	return eval[[]string](b, `(async () => {
		const {violations} = await axe.run({preload: false, resultTypes: ['violations'], rules: {'target-size': {enabled: true}}});
		const faults = violations.map((v) => v.id + ': ' + v.nodes.slice(0, 3).map((n) => n.html.slice(0, 200) + ' ' + n.failureSummary).join('\n'));
		for (const box of [document.documentElement, ...document.querySelectorAll('dialog[open]')]) {
			if (box.scrollWidth <= box.clientWidth) continue;
			const widest = [...box.querySelectorAll('*')].findLast((e) => e.getBoundingClientRect().right >= box.scrollWidth - 1);
			faults.push('scrolls sideways, to ' + box.scrollWidth + ' px: ' + widest?.outerHTML.slice(0, 200));
		}
		if (document.querySelector('[data-hostile]')) faults.push('text became markup');
		return faults;
	})()`)
}

// screenshot saves the page as NAME-WIDTH-SCHEME.png, if -screenshots names a directory.
func (b *browser) screenshot(name string) {
	b.t.Helper()
	if *screenshots == "" || name == "" {
		return
	}
	capture := chromedp.FullScreenshot(100)
	if eval[bool](b, `!!document.querySelector('dialog[open]')`) {
		capture = chromedp.CaptureScreenshot()
	} else {
		eval[chromedp.Void](b, "scrollTo(0, 0)")
	}
	ctx, cancel := context.WithTimeout(b.ctx, timeout)
	defer cancel()
	picture, err := chromedp.Run(ctx, capture)
	b.must(err)
	b.must(os.MkdirAll(*screenshots, 0o755))
	b.must(os.WriteFile(filepath.Join(*screenshots, fmt.Sprintf("%s-%d-%s.png", name, b.width, scheme(b.dark))), picture, 0o644))
}

// TestPageChecksDetectFaults: the checks themselves must be able to fail.
func TestPageChecksDetectFaults(t *testing.T) {
	b := start(t, 1).browser()
	b.open("#/")
	b.view(phone, false)
	eval[chromedp.Void](b, `{
		const main = document.querySelector('main');
		main.insertAdjacentHTML('beforeend', '<button></button>' + `+quote(hostile)+`);
		main.appendChild(document.createElement('hr')).style.minWidth = '500px';
		console.error('written');
		setTimeout(() => { throw new Error('thrown'); });
	}`)
	found := strings.Join(b.faults(), "\n")
	for _, want := range []string{"button-name", "scrolls sideways", "text became markup", "written", "thrown", "Content Security Policy", "status of 404"} {
		b.eventually("the checks find "+want, func() error {
			if found += strings.Join(b.drainErrors(), "\n"); !strings.Contains(found, want) {
				return fmt.Errorf("they found: %s", found)
			}
			return nil
		})
	}
	b.allowError("Content Security Policy") // Chromium may say it more than once
}
