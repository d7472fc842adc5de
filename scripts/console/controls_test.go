//go:build lab && long

package console

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/dom"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// Controls are found as a screen reader finds them: by their whole accessible name, in Chromium's accessibility tree.
// Of several with one name the first counts. While a dialog is open, only its controls exist.

// maxTabs is how often tabTo presses Tab.
const maxTabs = 150

func isControl(n *accessibility.Node) bool {
	return !n.Ignored && slices.Contains([]string{
		"button", "link", "textbox", "searchbox", "combobox", "checkbox", "radio", "switch", "spinbutton", "slider", "tab", "DisclosureTriangle",
	}, textOf(n.Role))
}

func textOf(v *accessibility.Value) (text string) {
	if v != nil {
		_ = json.Unmarshal(v.Value, &text)
	}
	return text
}

func (b *browser) controlNodes() ([]*accessibility.Node, error) {
	tree, err := call(b, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	return slices.DeleteFunc(tree.Nodes, func(n *accessibility.Node) bool { return !isControl(n) }), err
}

// controls are the names of the page's controls of a role such as "button" or "link", or of all for "".
func (b *browser) controls(role string) []string {
	b.t.Helper()
	nodes, err := b.controlNodes()
	b.must(err)
	var names []string
	for _, n := range nodes {
		if role == "" || textOf(n.Role) == role {
			names = append(names, textOf(n.Name))
		}
	}
	return names
}

// onControl waits until there is such a control and a JavaScript function, with it as this, throws nothing. It decodes
// what the function returns into result, unless that is nil.
func (b *browser) onControl(name, function string, result any) {
	b.t.Helper()
	b.eventually(fmt.Sprintf("the control %q can be used", name), func() error {
		nodes, err := b.controlNodes()
		if err != nil {
			return err
		}
		i := slices.IndexFunc(nodes, func(n *accessibility.Node) bool { return textOf(n.Name) == name })
		if i < 0 {
			return fmt.Errorf("there are %q", b.controls(""))
		}
		element, err := call(b, dom.ResolveNode, dom.ResolveNodeParams{BackendNodeID: nodes[i].BackendDOMNodeID})
		if err != nil {
			return err
		}
		answer, err := call(b, runtime.CallFunctionOn, runtime.CallFunctionOnParams{
			FunctionDeclaration: function, ObjectID: element.Object.ObjectID, ReturnByValue: new(true), AwaitPromise: new(true),
		})
		switch {
		case err != nil:
			return err
		case answer.ExceptionDetails != nil:
			return errors.New(describe(answer.ExceptionDetails))
		case result == nil:
			return nil
		}
		return json.Unmarshal(answer.Result.Value, result)
	})
}

// click clicks with the mouse, once the control is enabled, at rest and not covered.
func (b *browser) click(name string) {
	b.t.Helper()
	var at struct{ X, Y float64 }
	b.onControl(name, `async function () {
		if (this.disabled || this.ariaDisabled === 'true') throw 'it is disabled';
		this.scrollIntoView({block: 'center', behavior: 'instant'});
		const middle = () => { const r = this.getClientRects()[0]; return {X: r.x + r.width / 2, Y: r.y + r.height / 2}; };
		const before = middle();
		for (let i = 0; i < 2; i++) await new Promise(requestAnimationFrame);
		const at = middle(), top = document.elementFromPoint(at.X, at.Y);
		if (at.X !== before.X || at.Y !== before.Y) throw 'it moves';
		if (!this.contains(top) && top?.closest('label')?.control !== this) throw 'it is covered by ' + top?.outerHTML.slice(0, 200);
		return at;
	}`, &at)
	b.do(chromedp.MouseClickXY(at.X, at.Y))
}

// fill replaces the text of a field, as pasting does.
func (b *browser) fill(name, text string) {
	b.t.Helper()
	b.onControl(name, `function () { this.focus(); this.select(); if (document.activeElement !== this) throw 'it takes no focus'; }`, nil)
	if text == "" {
		b.press(kb.Backspace)
	} else {
		mustCall(b, input.InsertText, input.InsertTextParams{Text: text})
	}
}

// choose selects the option of a <select> that has this text.
func (b *browser) choose(name, option string) {
	b.t.Helper()
	b.onControl(name, `function () {
		const option = [...this.options].find((o) => o.text === `+quote(option)+`);
		if (!option) throw 'its options are ' + [...this.options].map((o) => o.text);
		option.selected = true;
		for (const type of ['input', 'change']) this.dispatchEvent(new Event(type, {bubbles: true}));
	}`, nil)
}

// value is what a field holds.
func (b *browser) value(name string) (value string) {
	b.t.Helper()
	b.onControl(name, `function () { return this.value; }`, &value)
	return value
}

// press types keys at the focus: letters, or such as kb.Enter.
func (b *browser) press(keys string) { b.t.Helper(); b.do(chromedp.KeyEvent(keys)) }

// tabTo presses Tab until a control has the focus.
func (b *browser) tabTo(name string) {
	b.t.Helper()
	b.onControl(name, `function () { if (this.disabled) throw 'it is disabled'; }`, nil)
	var passed []string
	for range maxTabs {
		focused := b.focused()
		if focused == name {
			return
		}
		passed = append(passed, focused)
		b.press(kb.Tab)
	}
	b.must(fmt.Errorf("the Tab key does not reach %q, only %q", name, passed))
}

// enter is click with the keyboard alone.
func (b *browser) enter(name string) { b.t.Helper(); b.tabTo(name); b.press(kb.Enter) }

// focused is the accessible name of what has the focus.
func (b *browser) focused() string {
	b.t.Helper()
	element := mustCall(b, runtime.Evaluate, runtime.EvaluateParams{Expression: "document.activeElement"})
	tree := mustCall(b, accessibility.GetPartialAXTree, accessibility.GetPartialAXTreeParams{ObjectID: element.Result.ObjectID, FetchRelatives: new(false)})
	if len(tree.Nodes) == 0 {
		return ""
	}
	return textOf(tree.Nodes[0].Name)
}

// waitNoDialog waits until what a dialog began is done.
func (b *browser) waitNoDialog() { b.t.Helper(); b.waitFor(`!document.querySelector('dialog[open]')`) }
