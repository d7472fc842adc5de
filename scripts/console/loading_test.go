//go:build lab && long

package console

import (
	"slices"
	"testing"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"piccolo.io/piccolo/node/auth"
)

// block makes the requests for these paths fail, and those for all others work again.
func (b *browser) block(paths ...string) {
	b.t.Helper()
	patterns := []*network.BlockPattern{{URLPattern: "*://*:*/*"}}
	for _, path := range paths {
		patterns = slices.Insert(patterns, 0, &network.BlockPattern{URLPattern: "*://*:*" + path, Block: true})
	}
	mustCall(b, network.Enable, network.EnableParams{})
	mustCall(b, network.SetBlockedURLs, network.SetBlockedURLsParams{URLPatterns: patterns})
}

// TestPageRecoversFromALostRequest: whichever request of a first load fails, the page says so and comes up by itself.
func TestPageRecoversFromALostRequest(t *testing.T) {
	b := withoutBoards(t, 1).as(auth.RoleViewer)
	load := func(lost string) {
		t.Log("without", lost)
		b.block(lost)
		b.do(chromedp.Navigate("about:blank"), chromedp.Navigate(b.url+"/ui/#/topology"))
	}
	for lost, sign := range map[string]string{
		"/ui/boot.js":             `document.getElementById('starting') && document.readyState === 'complete'`,
		"/ui/state.js":            `document.body.innerText.includes('Cannot load the console')`,
		"/ui/pages/topology.js":   `document.body.innerText.includes('Cannot display this page')`,
		"/api/v1/console/session": `document.body.innerText.includes('is not responding')`,
		"/ui/style.css":           `document.querySelector('main')`,
		"/ui/pages/topology.css":  `document.querySelector('.picture')`,
	} {
		// The page waits with its reload while it finds typed text, so that it cannot use up its attempts here.
		release := b.holdReloads()
		load(lost)
		b.waitFor(sign)
		b.block()
		release()
		b.waitFor(`getComputedStyle(document.querySelector('.picture')).overflow === 'hidden' && getComputedStyle(document.body).margin === '0px'`)
	}

	load("/ui/state.js")
	b.waitFor(`history.state?.reloads === 3 && document.body.innerText.includes('reload the page, or try')`)
}

// holdReloads puts typed text into each page that is loaded, until the function it returns is called.
func (b *browser) holdReloads() (release func()) {
	b.t.Helper()
	script := mustCall(b, page.AddScriptToEvaluateOnNewDocument, page.AddScriptToEvaluateOnNewDocumentParams{
		Source: `addEventListener('DOMContentLoaded', () => { document.body.appendChild(document.createElement('textarea')).value = 'typed'; })`,
	})
	return func() {
		mustCall(b, page.RemoveScriptToEvaluateOnNewDocument, page.RemoveScriptToEvaluateOnNewDocumentParams(script))
		eval[chromedp.Void](b, `document.querySelector('textarea').remove()`)
	}
}
