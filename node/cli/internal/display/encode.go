package display

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/topology/lean"
)

// WriteJSON is like EncodeJSON with an indent of two spaces.
func WriteJSON(w io.Writer, value any) error {
	return EncodeJSON(w, value, "  ")
}

// EncodeJSON writes value as JSON, escaping terminal control characters. The decoded strings are unchanged.
func EncodeJSON(w io.Writer, value any, indent string) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	if err := e.Encode(value); err != nil {
		return err
	}
	_, err := w.Write(escape(terminalControls, text.Bytes()))
	return err
}

// escape replaces each match with a \uXXXX escape, which is valid in JSON strings and double-quoted YAML strings.
func escape(what *lean.Pattern, text []byte) []byte {
	return what.Compiled().ReplaceAllFunc(text, func(b []byte) []byte {
		r, _ := utf8.DecodeRune(b)
		return fmt.Appendf(nil, `\u%04x`, r)
	})
}

var (
	// terminalControls matches characters that can control a terminal: DEL, C1 controls and bidirectional marks.
	terminalControls = lean.Regexp(`[\x{7f}-\x{9f}\x{61c}\x{200e}\x{200f}\x{202a}-\x{202e}\x{2066}-\x{2069}]`)
	// unreadable matches characters that JSON allows but YAML rejects or treats as line breaks: DEL, C1 controls and
	// noncharacters.
	unreadable = lean.Regexp(`[\x{7f}-\x{9f}\x{feff}\x{fffe}\x{ffff}]`)
	// yaml11Scalar matches strings that YAML 1.1 parses as a boolean or as a base-60 number, such as 12:30.
	yaml11Scalar = lean.Regexp(`^(?:(?i:y|n|yes|no|on|off)|[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?)$`)
)

// WriteYAML writes the JSON representation of value as YAML, preserving the field order.
func WriteYAML(w io.Writer, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	text = escape(unreadable, text)
	var doc yaml.Node
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return err
	}
	blockStyle(&doc)
	out, err := yaml.Dump(&doc, yaml.WithV3Defaults(), yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err != nil {
		return err
	}
	_, err = w.Write(escape(terminalControls, out))
	return err
}

// blockStyle converts n to block style and removes unnecessary quotes.
func blockStyle(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && !yaml11Scalar.MatchString(n.Value) || len(n.Content) > 0 {
		n.Style = 0
	}
	if n.Kind == yaml.ScalarNode && terminalControls.MatchString(n.Value) {
		n.Style = yaml.DoubleQuotedStyle
	}
	for _, c := range n.Content {
		blockStyle(c)
	}
}
