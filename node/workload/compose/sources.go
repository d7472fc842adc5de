package compose

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// MaxFileSize is the size of the largest Compose file, in bytes.
const MaxFileSize = maxFile

const (
	// maxFile limits the size of a Compose file, and maxNodes the number of YAML nodes after alias expansion.
	maxFile  = 1 << 20
	maxNodes = 100_000
	// maxRangePorts limits the ports in a file's ranges before compose-go expands them, which takes 3 KB for each. No
	// more would fit in workload.MaxAppSize.
	maxRangePorts = 10_000
	// maxFiles limits the files read to look up line numbers, and maxDepth the nesting of extends and merges.
	maxFiles = 100
	maxDepth = 8
)

// source is a parsed Compose file, before interpolation and merging.
type source struct {
	path string // absolute, "-" for standard input
	name string // for display
	docs []*yaml.Node
	// main means that the file was given on the command line, not referenced by another file.
	main bool
}

// sources holds the files of an app. Later files override earlier ones.
type sources []*source

// parse parses a YAML file and rejects one that would expand beyond the limits.
func parse(path, name string, content []byte) (*source, error) {
	if len(content) > maxFile {
		return nil, fmt.Errorf("%s: the file is too large (%d bytes): the limit is %d", name, len(content), maxFile)
	}
	content = textfile.Decode(content)
	if err := checkEncoding(name, content); err != nil {
		return nil, err
	}
	s := &source{path: path, name: name}
	reader := &bytewise{content: content}
	decoder := yaml.NewDecoder(reader)
	for {
		var doc yaml.Node
		err := decoder.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return s, nil
		}
		if err != nil {
			return nil, syntaxError(name, reader, err)
		}
		if err := bounded(name, &doc, func(text string) string { return text }); err != nil {
			return nil, err
		}
		if n := root(&doc); n.ShortTag() == "!!null" {
			continue // empty document
		}
		if err := checkShape(name, &doc); err != nil {
			return nil, err
		}
		spellNulls(&doc)
		s.docs = append(s.docs, &doc)
	}
}

// spellNulls makes implicit nulls explicit, as in {data: }. The encoder would otherwise write them as empty strings in
// flow style.
func spellNulls(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && n.Value == "" && n.ShortTag() == "!!null" {
		n.Value = "null"
	}
	for _, c := range n.Content {
		spellNulls(c)
	}
}

// bounded rejects a document that expands beyond maxNodes or maxRangePorts. The expand function substitutes variables
// in ports.
func bounded(name string, doc *yaml.Node, expand func(string) string) error {
	if size(doc, map[*yaml.Node]int{}) > maxNodes {
		return fmt.Errorf("%s: aliases expand to more than %d values, or an alias refers to itself", name, maxNodes)
	}
	total := 0
	ports := append(portsBelow(nodeAt(root(doc), "services")), portsBelow(nodeAt(root(doc), "jobs"))...)
	for _, port := range ports {
		total += rangeSize(expand(port.Value))
		if total > maxRangePorts {
			return wrong(Finding{
				File:    name,
				Line:    port.Line,
				Message: fmt.Sprintf("the port ranges have %d ports: the limit is %d", total, maxRangePorts),
				Hint:    "use smaller ranges, or network_mode: host for a service that needs many ports",
			})
		}
	}
	return nil
}

// size returns the number of nodes after alias expansion, or more than maxNodes for a recursive anchor. Long strings
// count as several nodes.
func size(n *yaml.Node, known map[*yaml.Node]int) int {
	if got, ok := known[n]; ok {
		return got
	}
	known[n] = maxNodes + 1 // placeholder that detects cycles
	total := 1 + len(n.Value)/bytesPerNode
	if n.Alias != nil {
		total += size(n.Alias, known)
	}
	for _, c := range n.Content {
		total = min(total+size(c, known), maxNodes+1)
	}
	known[n] = total
	return total
}

// bytesPerNode is the string length that counts as one extra node, because each alias copies the string.
const bytesPerNode = 256

// containerPorts matches the range at the end of a port's short syntax.
var containerPorts = lean.Regexp(`\b(\d{1,5})-(\d{1,5})(?:/\w+)?$`)

// portsBelow returns the items of the lists of ports at any depth of a node, which may be nil.
func portsBelow(n *yaml.Node) (ports []*yaml.Node) {
	content := contentOf(n)
	for i, c := range content {
		isList := i%2 == 1 && content[i-1].Value == "ports"
		if !isList {
			ports = append(ports, portsBelow(c)...)
			continue
		}
		for _, port := range contentOf(c) {
			ports = append(ports, cmp.Or(port.Alias, port))
		}
	}
	return ports
}

// rangeSize counts the entries that compose-go creates for a range in a port's short syntax. It returns 0 for others.
func rangeSize(port string) int {
	m := containerPorts.FindStringSubmatch(port)
	if m == nil {
		return 0
	}
	first, _ := strconv.Atoi(m[1])
	last, _ := strconv.Atoi(m[2])
	return max(last-first+1, 0)
}

// content encodes the file for compose-go, without the parts that were dropped.
func (s *source) content() ([]byte, error) {
	text, err := encode(s.docs...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	return text, nil
}

// root returns the top-level node of a document.
func root(doc *yaml.Node) *yaml.Node {
	if doc.Kind == yaml.DocumentNode && len(doc.Content) == 1 {
		return doc.Content[0]
	}
	return doc
}

// drop removes a path from the main files, so that further errors can be found. It reports whether it removed anything.
func (all sources) drop(path []string) bool {
	if len(path) < 1 {
		return false
	}
	done := false
	for _, s := range all {
		for _, doc := range s.docs {
			n := nodeAt(root(doc), path[:len(path)-1]...)
			if n == nil || !s.main {
				continue
			}
			n = cmp.Or(n.Alias, n)
			last := path[len(path)-1]
			for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
				if n.Content[i].Value == last {
					n.Content = slices.Delete(n.Content, i, i+2)
					done = true
					break
				}
			}
			if i, err := strconv.Atoi(last); err == nil && n.Kind == yaml.SequenceNode && i >= 0 && i < len(n.Content) {
				n.Content = slices.Delete(n.Content, i, i+1)
				done = true
			}
		}
	}
	return done
}

// named adds the files that s includes or extends, for line number lookups. An invalid file is an error. A file that
// cannot be opened is left for compose-go to report.
func (all sources) named(s *source, within folder, dir string, expand func(string) string) (sources, error) {
	var names []string
	for _, doc := range s.docs {
		if include := nodeAt(root(doc), "include"); include != nil {
			for _, entry := range include.Content {
				if path := nodeAt(entry, "path"); path != nil {
					entry = path
				}
				for _, n := range append([]*yaml.Node{entry}, entry.Content...) {
					names = append(names, n.Value)
				}
			}
		}
		for _, section := range []string{"services", "jobs"} {
			for _, service := range contentOf(nodeAt(root(doc), section)) {
				if file := nodeAt(service, "extends", "file"); file != nil {
					names = append(names, file.Value)
				}
			}
		}
	}
	for _, name := range names {
		if name = expand(name); name == "" || remote(name) || len(all) >= maxFiles {
			continue
		}
		for _, base := range []string{filepath.Dir(s.path), dir} {
			path := name
			if !filepath.IsAbs(path) {
				path = filepath.Join(base, path)
			}
			if slices.ContainsFunc(all, func(o *source) bool { return o.path == path }) {
				break
			}
			info, err := within.stat(path)
			if err != nil || !info.Mode().IsRegular() || info.Size() > maxFile {
				continue
			}
			b, err := os.ReadFile(path)
			if err != nil {
				continue
			}
			other, err := parse(path, display(path, dir), b)
			if err != nil {
				return all, err
			}
			if all, err = append(sources{other}, all...).named(other, within, dir, expand); err != nil {
				return all, err
			}
			break
		}
	}
	return all, nil
}

// display returns path relative to dir if it is under dir, and unchanged otherwise.
func display(path, dir string) string {
	if rel, err := filepath.Rel(dir, path); err == nil && !strings.HasPrefix(rel, "..") {
		return rel
	}
	return path
}

// child looks up a key in a mapping, including merged keys, or an item in a sequence. An item is selected by index, or
// by "~text" for the first item that contains the text. For an item, key is nil.
func child(n *yaml.Node, name string, depth int) (key, value *yaml.Node) {
	n = cmp.Or(n.Alias, n)
	switch n.Kind {
	case yaml.SequenceNode:
		if text, ok := strings.CutPrefix(name, "~"); ok {
			i := slices.IndexFunc(n.Content, func(c *yaml.Node) bool { return holds(c, text) })
			if i >= 0 {
				return nil, n.Content[i]
			}
		} else if i, err := strconv.Atoi(name); err == nil && i >= 0 && i < len(n.Content) {
			return nil, n.Content[i]
		}
		for _, c := range n.Content { // a list of KEY or KEY=VALUE, or of mappings to merge
			if k, _, _ := strings.Cut(c.Value, "="); c.Kind == yaml.ScalarNode && k == name {
				return nil, c
			}
		}
	case yaml.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			if n.Content[i].Value == name {
				return n.Content[i], n.Content[i+1]
			}
		}
		for i := 0; i+1 < len(n.Content) && depth < maxDepth; i += 2 {
			if n.Content[i].Value != "<<" {
				continue
			}
			for _, from := range append([]*yaml.Node{n.Content[i+1]}, n.Content[i+1].Content...) {
				if k, v := child(from, name, depth+1); v != nil {
					return k, v
				}
			}
		}
	}
	return nil, nil
}

// holds reports whether a scalar contains text, or a mapping has a key or value equal to text.
func holds(n *yaml.Node, text string) bool {
	if n.Kind == yaml.ScalarNode {
		return strings.Contains(n.Value, text)
	}
	return n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, func(c *yaml.Node) bool {
		return c.Kind == yaml.ScalarNode && c.Value == text
	})
}

// descend follows a path as far as possible. It returns the line reached and the number of elements found.
func descend(n *yaml.Node, path []string) (line, found int) {
	for _, name := range path {
		key, value := child(n, name, 0)
		if value == nil {
			return line, found
		}
		line = value.Line
		found++
		n = value
		if key != nil {
			line = key.Line
		}
	}
	return line, found
}

// at returns the location of a path. It prefers the last file that has the whole path, then an extended service that
// has it, and then the longest partial match.
func (all sources) at(path ...string) (file string, line int, whole bool) {
	path = all.asWritten(path)
	best := 0
	for depth := range maxDepth {
		for _, s := range slices.Backward(all) {
			for _, doc := range s.docs {
				l, n := descend(root(doc), path)
				if n == len(path) {
					return s.name, l, true
				}
				if n > best && depth == 0 {
					file = s.name
					line = l
					best = n
				}
			}
		}
		base := all.extended(path)
		if base == "" {
			break
		}
		path = append([]string{path[0], base}, path[2:]...)
	}
	return file, line, false
}

// nodeAt returns the node at path under n, or nil.
func nodeAt(n *yaml.Node, path ...string) *yaml.Node {
	for _, name := range path {
		if _, n = child(n, name, 0); n == nil {
			return nil
		}
	}
	return n
}

// value returns the node at path in the last file that has it, or nil.
func (all sources) value(path []string) *yaml.Node {
	path = all.asWritten(path)
	for _, s := range slices.Backward(all) {
		for _, doc := range s.docs {
			if n := nodeAt(root(doc), path...); n != nil {
				return n
			}
		}
	}
	return nil
}

// extended returns the service that the service in path extends, or "".
func (all sources) extended(path []string) string {
	if len(path) < 3 || !isServiceSection(path[0]) {
		return ""
	}
	for _, s := range slices.Backward(all) {
		for _, doc := range s.docs {
			extends := nodeAt(root(doc), path[0], path[1], "extends")
			if extends == nil {
				continue
			}
			if extends.Kind == yaml.ScalarNode {
				return extends.Value
			}
			if name := nodeAt(extends, "service"); name != nil {
				return name.Value
			}
		}
	}
	return ""
}

// variable returns the location of a variable's first use.
func (all sources) variable(name string) (file string, line int) {
	use := regexp.MustCompile(`\$\{?` + regexp.QuoteMeta(name) + `\b`)
	return all.first(use.MatchString)
}

// mention guesses the location of an error by searching the files for the longest word of the message that looks like a
// value, such as a number or path.
func (all sources) mention(complaint string) (file string, line int) {
	words := strings.Fields(complaint)
	lean.SortStableFunc(words, func(a, b string) int { return len(b) - len(a) })
	for _, w := range words {
		if w = strings.Trim(w, `"'`+"`:;,"); len(w) < 3 || !strings.ContainsAny(w, "0123456789/:.") {
			continue
		}
		if file, line := all.first(func(s string) bool { return strings.Contains(s, w) }); line > 0 {
			return file, line
		}
	}
	return "", 0
}

// first returns the location of the first scalar that satisfies good.
func (all sources) first(good func(string) bool) (file string, line int) {
	var find func(n *yaml.Node) int
	find = func(n *yaml.Node) int {
		if n.Kind == yaml.ScalarNode && good(n.Value) {
			return n.Line
		}
		for _, c := range n.Content {
			if l := find(c); l > 0 {
				return l
			}
		}
		return 0
	}
	for _, s := range all {
		for _, doc := range s.docs {
			if l := find(doc); l > 0 {
				return s.name, l
			}
		}
	}
	return "", 0
}

// bytewise returns a file one byte at a time, so that the read offset approximates the position of a syntax error. The
// parser itself reports only the start of the enclosing mapping.
type bytewise struct {
	content []byte
	taken   int
}

func (r *bytewise) Read(p []byte) (int, error) {
	if r.taken == len(r.content) {
		return 0, io.EOF
	}
	n := copy(p, r.content[r.taken:r.taken+1])
	r.taken += n
	return n, nil
}

// webSpace returns the nearest line, at or before the current one, with a non-breaking space after a key's colon. YAML
// reads such a line as one word, so the error appears on a later line.
func (r *bytewise) webSpace() (line int, key string) {
	last, _ := r.line()
	for i, text := range slices.Backward(strings.SplitN(string(r.content), "\n", last+1)[:last]) {
		if found := afterKey.FindStringSubmatch(text); found != nil {
			return i + 1, found[1]
		}
	}
	return 0, ""
}

// afterKey matches a key with a non-breaking space after its colon.
var afterKey = lean.Regexp(`^[\s-]*([\w.-]+:)` + nonBreaking)

// line returns the 1-based number and the text of the line being read.
func (r *bytewise) line() (int, string) {
	before := strings.TrimRight(string(r.content[:r.taken]), " \r\n")
	start := strings.LastIndexByte(before, '\n') + 1
	text, _, _ := strings.Cut(string(r.content[start:]), "\n")
	return strings.Count(before, "\n") + 1, strings.TrimRight(text, "\r")
}

// checkEncoding returns an error unless content is UTF-8 text.
func checkEncoding(name string, content []byte) error {
	if bytes.IndexByte(content, 0) >= 0 {
		return wrong(Finding{
			File:    name,
			Message: "is a binary file, or UTF-16 or UTF-32 without a byte order mark",
			Hint:    saveAsUTF8,
		})
	}
	line := 0
	for text := range bytes.Lines(content) {
		line++
		if !utf8.Valid(text) {
			return wrong(Finding{File: name, Line: line, Message: "invalid UTF-8", Hint: saveAsUTF8})
		}
	}
	return nil
}

// inUTF16 rewrites the error for a file in UTF-16 as a readable message. compose-go reads label files and the env
// files of included projects itself.
func inUTF16(complaint string) string {
	return markUTF16.ReplaceAllString(complaint, "$1 is encoded in UTF-16; "+saveAsUTF8)
}

// markUTF16 matches compose-go's error for a UTF-16 byte order mark in an env file.
var markUTF16 = lean.Regexp(
	`failed to read (.+): line 1: unexpected character .* in variable name "(?:\\xff\\xfe|\\xfe\\xff).*`)

const saveAsUTF8 = "save it as UTF-8 text"

// SyntaxError returns a user-friendly error if content is not valid YAML, and nil otherwise.
func SyntaxError(name string, content []byte) error {
	if err := checkEncoding(name, content); err != nil {
		return err
	}
	reader := &bytewise{content: content}
	for decoder := yaml.NewDecoder(reader); ; {
		err := decoder.Decode(new(yaml.Node))
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return syntaxError(name, reader, err)
		}
	}
}

// syntaxError converts a YAML parser error to a user-friendly one.
func syntaxError(name string, r *bytewise, err error) error {
	line, text := r.line()
	f := Finding{File: name, Line: line, Message: strings.TrimPrefix(err.Error(), "yaml: ")}
	at, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return wrong(f)
	}
	f.Message = at.Message
	if at.Stage == yaml.ComposerStage {
		if strings.Contains(f.Message, "unknown anchor") {
			f.Hint = "define the anchor with &NAME earlier in the same file"
		}
		return wrong(f)
	}
	if at, key := r.webSpace(); at > 0 {
		return wrong(webSpaceAfter(Finding{File: name, Line: at}, key))
	}
	value := strings.TrimLeft(text, " \t-")
	if _, v, ok := strings.Cut(value, ": "); ok {
		value = strings.TrimLeft(v, " \t")
	}
	switch {
	case strings.HasPrefix(text, "```"):
		f.Message = "the line is a Markdown code fence"
		f.Hint = "remove it"
	case strings.Contains(indent(text), "\t"):
		f.Message = "the line is indented with a tab"
		f.Hint = "indent with spaces"
	case strings.Contains(indent(text), nonBreaking):
		f.Message = webSpaces
		f.Hint = useRegularSpaces
	case strings.Contains(at.Message, "cannot start any token") && value != "":
		f.Message = fmt.Sprintf("a value cannot begin with %c", []rune(value)[0])
		f.Hint = "put it in quotes"
	case strings.Contains(at.Message, "mapping values are not allowed"):
		f.Message = "unexpected \": \", or missing \":\" on the previous line"
		f.Hint = "quote values that contain a colon, and align the keys of a mapping"
	case strings.Contains(at.Message, "unexpected end of stream"):
		f.Line = max(at.ContextMark.Line, 1)
		f.Message = "unterminated quoted string"
	case strings.Contains(at.Message, "expected ',' or"):
		f.Message = "missing comma or closing bracket"
	case strings.Contains(at.Message, "did not find expected"):
		f.Message = "unexpected indentation or text"
		f.Hint = "align the keys of a mapping and the items of a list, " +
			"and check for text after a closing quote above this line"
	}
	return wrong(f)
}

// checkShape returns an error if a YAML document cannot be a Compose file, because it is not a mapping or has bad keys.
func checkShape(name string, doc *yaml.Node) error {
	if n := root(doc); n.Kind != yaml.MappingNode {
		return wrong(Finding{
			File:    name,
			Line:    max(n.Line, 1),
			Message: "not a Compose file",
			Hint:    "start the file with services: on a line of its own",
		})
	}
	version, _ := child(root(doc), "apiVersion", 0)
	if kind, _ := child(root(doc), "kind", 0); kind != nil && version != nil {
		return wrong(Finding{
			File:    name,
			Line:    kind.Line,
			Message: "this is a Kubernetes manifest, not a Compose file",
			Hint:    "run `piccolo convert FILE > compose.yaml` first",
		})
	}
	if wrong := badKeys(name, doc, nil); len(wrong) > 0 {
		return &Error{Findings: wrong}
	}
	return nil
}

// badKeys appends findings for duplicate keys and for keys indented with non-breaking spaces.
func badKeys(name string, n *yaml.Node, found []Finding) []Finding {
	first := map[string]int{}
	for i, c := range n.Content {
		found = badKeys(name, c, found)
		if n.Kind != yaml.MappingNode || i%2 == 1 || c.Kind != yaml.ScalarNode {
			continue
		}
		f := Finding{
			File:    name,
			Line:    c.Line,
			Message: fmt.Sprintf("%s is already defined on line %d", c.Value, first[c.Value]),
			Hint:    "remove one",
		}
		if c.Value == "<<" {
			f.Hint = "merge several anchors with one list: <<: [*a, *b]"
		}
		_, again := first[c.Value]
		if strings.HasPrefix(c.Value, nonBreaking) && c.Style == 0 {
			f.Message = webSpaces
			f.Hint = useRegularSpaces
			again = true
		}
		if again {
			found = append(found, f)
		} else {
			first[c.Value] = c.Line
		}
	}
	return found
}

// Text copied from web pages often contains non-breaking spaces, which YAML does not treat as whitespace.
const (
	nonBreaking      = "\u00a0"
	webSpaces        = "the line is indented with non-breaking spaces, probably copied from a web page"
	useRegularSpaces = "replace them with regular spaces"
)

// webSpaceAfter returns f with the message for a non-breaking space after key.
func webSpaceAfter(f Finding, key string) Finding {
	f.Message = fmt.Sprintf("non-breaking space after %q, probably copied from a web page", key)
	f.Hint = "replace it with a regular space"
	return f
}

// indent returns the leading whitespace of a line, including non-breaking spaces.
func indent(line string) string {
	return line[:len(line)-len(strings.TrimLeft(line, " \t"+nonBreaking))]
}

// wrong returns an *Error with a single finding.
func wrong(f Finding) error { return &Error{Findings: []Finding{f}} }
