package transfer

import "testing"

func TestEscapedPathKeepsEveryByte(t *testing.T) {
	for name, want := range map[string]string{
		"2026/café.jpg":    "2026/café.jpg",
		"2026/caf\xe9.jpg": `2026/caf\xe9.jpg`,
		"\ufffd\xc3":       "\ufffd" + `\xc3`,
		`my\x2dunit`:       `my\x2dunit`,
		`literal\xe9\x5c`:  `literal\x5cxe9\x5cx5c`,
		"a\\\xe9":          `a\\xe9`,
	} {
		if got := EscapePath(name); got != want || UnescapePath(got) != name {
			t.Errorf("EscapePath(%q) = %s, which stands for %q; want %s", name, got, UnescapePath(got), want)
		}
	}
}
