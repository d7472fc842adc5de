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
)

const (
	// maxFile bounds a Compose file, and maxNodes what its anchors may make of it.
	maxFile  = 1 << 20
	maxNodes = 100_000
	// maxFiles bounds how many files are read to find lines in, maxDepth how deep
	// one may extend another.
	maxFiles = 100
	maxDepth = 8
)

// source is one Compose file as it is written.
type source struct {
	path string // absolute, "-" for standard input
	name string // as people are told
	docs []*yaml.Node
	// main: named on the command line, not by another file.
	main bool
}

// sources are the files of an app, those that override others later.
type sources []*source

// parse reads the YAML of a file and refuses what would grow without bound.
func parse(path, name string, content []byte) (*source, error) {
	if len(content) > maxFile {
		return nil, fmt.Errorf("%s: the file has %d bytes: at most %d are read", name, len(content), maxFile)
	}
	if err := noText(name, content); err != nil {
		return nil, err
	}
	s, reader := &source{path: path, name: name}, &bytewise{content: content}
	decoder := yaml.NewDecoder(reader)
	for {
		var doc yaml.Node
		err := decoder.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return s, nil
		}
		if err != nil {
			return nil, unreadable(name, reader, err)
		}
		if err := bounded(name, &doc, func(text string) string { return text }); err != nil {
			return nil, err
		}
		if n := root(&doc); n.ShortTag() == "!!null" {
			continue // nothing between two ---
		}
		if err := shapeless(name, &doc); err != nil {
			return nil, err
		}
		spellNulls(&doc)
		s.docs = append(s.docs, &doc)
	}
}

// spellNulls writes out values that are left out, as in {data: }: the encoder makes
// an empty text of them within braces.
func spellNulls(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && n.Value == "" && n.ShortTag() == "!!null" {
		n.Value = "null"
	}
	for _, c := range n.Content {
		spellNulls(c)
	}
}

// bounded refuses a document that grows beyond maxNodes. expand fills in the variables of a port.
func bounded(name string, doc *yaml.Node, expand func(string) string) error {
	if size(doc, map[*yaml.Node]int{}, expand) > maxNodes {
		return fmt.Errorf("%s: its aliases and port ranges expand to more than %d values, or an alias refers to itself", name, maxNodes)
	}
	return nil
}

// size is how many nodes there are with all aliases followed, more than maxNodes
// for an anchor within itself. A long text counts as several, and so does a range of ports.
func size(n *yaml.Node, known map[*yaml.Node]int, expand func(string) string) int {
	if got, ok := known[n]; ok {
		return got
	}
	known[n] = maxNodes + 1 // until it is known: whoever asks meanwhile is inside
	total := 1 + len(n.Value)/bytesPerNode
	if n.Alias != nil {
		total += size(n.Alias, known, expand)
	}
	for i, c := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 1 && n.Content[i-1].Value == "ports" {
			total += portsInRanges(c, expand)
		}
		total = min(total+size(c, known, expand), maxNodes+1)
	}
	known[n] = total
	return total
}

// bytesPerNode is how much of a text counts as one more node: each alias of it becomes a copy.
const bytesPerNode = 256

// containerPorts is the range at the end of a port's short syntax.
var containerPorts = regexp.MustCompile(`\b(\d{1,5})-(\d{1,5})(?:/\w+)?$`)

// portsInRanges counts the entries that compose-go makes of the ranges in a list of ports.
func portsInRanges(list *yaml.Node, expand func(string) string) (total int) {
	for _, port := range cmp.Or(list.Alias, list).Content {
		if m := containerPorts.FindStringSubmatch(expand(cmp.Or(port.Alias, port).Value)); m != nil {
			first, _ := strconv.Atoi(m[1])
			last, _ := strconv.Atoi(m[2])
			total = min(total+max(last-first, 0), maxNodes+1)
		}
	}
	return total
}

// content is what compose-go is given of the file: all but "version", of which
// it would complain by itself.
func (s *source) content() ([]byte, error) {
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	for _, doc := range s.docs {
		if err := encoder.Encode(doc); err != nil {
			return nil, fmt.Errorf("%s: %w", s.name, err)
		}
	}
	return out.Bytes(), encoder.Close()
}

// root is the mapping that a document holds, nil for none.
func root(doc *yaml.Node) *yaml.Node {
	if doc.Kind == yaml.DocumentNode && len(doc.Content) == 1 {
		return doc.Content[0]
	}
	return doc
}

// drop takes a path out of the files of the command line, so that what else is
// wrong comes to light.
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
			if n.Alias != nil {
				n = n.Alias
			}
			last := path[len(path)-1]
			for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
				if n.Content[i].Value == last {
					n.Content, done = slices.Delete(n.Content, i, i+2), true
					break
				}
			}
			if i, err := strconv.Atoi(last); err == nil && n.Kind == yaml.SequenceNode && i >= 0 && i < len(n.Content) {
				n.Content, done = slices.Delete(n.Content, i, i+1), true
			}
		}
	}
	return done
}

// named adds the files that a file includes or extends, to find lines in them.
// What one has that is no Compose file is an error; one that cannot be opened is
// compose-go's to complain of.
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
		if services := nodeAt(root(doc), "services"); services != nil {
			for _, service := range services.Content {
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

// display is a path as people read it: from the project's directory where it is
// below that.
func display(path, dir string) string {
	if rel, err := filepath.Rel(dir, path); err == nil && !strings.HasPrefix(rel, "..") {
		return rel
	}
	return path
}

// child is a key of a mapping, merged ones included, or an item of a sequence:
// by its index, or the first with a text after '~'. The key's node is nil for an
// item.
func child(n *yaml.Node, name string, depth int) (key, value *yaml.Node) {
	if n.Kind == yaml.AliasNode && n.Alias != nil {
		n = n.Alias
	}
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

// holds reports whether an item, or one of its values, has a text.
func holds(n *yaml.Node, text string) bool {
	if n.Kind == yaml.ScalarNode {
		return strings.Contains(n.Value, text)
	}
	return n.Kind == yaml.MappingNode && slices.ContainsFunc(n.Content, func(c *yaml.Node) bool {
		return c.Kind == yaml.ScalarNode && c.Value == text
	})
}

// descend follows a path as far as it goes: the line it ends at and how many
// elements were found.
func descend(n *yaml.Node, path []string) (line, found int) {
	for _, name := range path {
		key, value := child(n, name, 0)
		if value == nil {
			return line, found
		}
		line, found, n = value.Line, found+1, value
		if key != nil {
			line = key.Line
		}
	}
	return line, found
}

// at is where a path is written: in the last file that has it whole, else in a
// service that its service extends, else where the most of it is.
func (all sources) at(path ...string) (file string, line int, whole bool) {
	best := 0
	for depth := range maxDepth {
		for _, s := range slices.Backward(all) {
			for _, doc := range s.docs {
				l, n := descend(root(doc), path)
				if n == len(path) {
					return s.name, l, true
				}
				if n > best && depth == 0 {
					file, line, best = s.name, l, n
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

// nodeAt is what is written at a path below a node, nil where nothing is.
func nodeAt(n *yaml.Node, path ...string) *yaml.Node {
	for _, name := range path {
		if _, n = child(n, name, 0); n == nil {
			return nil
		}
	}
	return n
}

// value is what is written at a path, nil where nothing is.
func (all sources) value(path []string) *yaml.Node {
	for _, s := range slices.Backward(all) {
		for _, doc := range s.docs {
			if n := nodeAt(root(doc), path...); n != nil {
				return n
			}
		}
	}
	return nil
}

// extended is the service that the service of a path extends, empty for none.
func (all sources) extended(path []string) string {
	if len(path) < 3 || path[0] != "services" {
		return ""
	}
	for _, s := range slices.Backward(all) {
		for _, doc := range s.docs {
			extends := nodeAt(root(doc), "services", path[1], "extends")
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

// variable is where a variable is first used.
func (all sources) variable(name string) (file string, line int) {
	use := regexp.MustCompile(`\$\{?` + regexp.QuoteMeta(name) + `\b`)
	return all.first(use.MatchString)
}

// mention is where something is written that a complaint repeats: its longest
// word that is more than letters.
func (all sources) mention(complaint string) (file string, line int) {
	words := strings.Fields(complaint)
	slices.SortStableFunc(words, func(a, b string) int { return len(b) - len(a) })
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

// first is the first value that is good.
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

// bytewise hands out a file byte by byte, so that its reader has taken hardly
// more than it understood when it fails: the parser itself tells only where the
// mapping begins in which something is wrong.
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

// webSpace is the nearest line, up to the one that was being read, with a space of a web
// page after a key's colon: to YAML that is one word, and what is wrong shows later.
func (r *bytewise) webSpace() (line int, key string) {
	last, _ := r.line()
	for i, text := range slices.Backward(strings.SplitN(string(r.content), "\n", last+1)[:last]) {
		if found := afterKey.FindStringSubmatch(text); found != nil {
			return i + 1, found[1]
		}
	}
	return 0, ""
}

// afterKey is a key with a non-breaking space after its colon.
var afterKey = regexp.MustCompile(`^[\s-]*([\w.-]+:)` + nonBreaking)

// line is the number of the one that was being read, from 1, and its text.
func (r *bytewise) line() (int, string) {
	before := strings.TrimRight(string(r.content[:r.taken]), " \r\n")
	start := strings.LastIndexByte(before, '\n') + 1
	text, _, _ := strings.Cut(string(r.content[start:]), "\n")
	return strings.Count(before, "\n") + 1, strings.TrimRight(text, "\r")
}

// noText is why a file cannot be one of YAML whatever it says, nil where it may.
// UTF-16 is read where it begins with its mark.
func noText(name string, content []byte) error {
	if bytes.HasPrefix(content, []byte{0xff, 0xfe}) || bytes.HasPrefix(content, []byte{0xfe, 0xff}) {
		return nil
	}
	if bytes.IndexByte(content, 0) >= 0 {
		return wrong(Finding{File: name, Message: "is no text, or one in UTF-16 or UTF-32 without its mark", Hint: saveAsUTF8})
	}
	line := 0
	for text := range bytes.Lines(content) {
		if line++; !utf8.Valid(text) {
			return wrong(Finding{File: name, Line: line, Message: "a letter here is not in UTF-8", Hint: saveAsUTF8})
		}
	}
	return nil
}

// inUTF16 says in people's words that a file of variables is in UTF-16, as PowerShell writes it.
func inUTF16(complaint string) string {
	return markUTF16.ReplaceAllString(complaint, "$1 is in UTF-16; "+saveAsUTF8)
}

// markUTF16 is how compose-go complains of the mark with which such a file begins.
var markUTF16 = regexp.MustCompile(`failed to read (.+): line 1: unexpected character .* in variable name "(?:\\xff\\xfe|\\xfe\\xff).*`)

const saveAsUTF8 = "save it as text in UTF-8"

// SyntaxError says in people's words why a file is no YAML, nil for one that is.
func SyntaxError(name string, content []byte) error {
	if err := noText(name, content); err != nil {
		return err
	}
	reader := &bytewise{content: content}
	for decoder := yaml.NewDecoder(reader); ; {
		err := decoder.Decode(new(yaml.Node))
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return unreadable(name, reader, err)
		}
	}
}

// unreadable says in people's words why a file is no YAML.
func unreadable(name string, r *bytewise, err error) error {
	line, text := r.line()
	f := Finding{File: name, Line: line, Message: strings.TrimPrefix(err.Error(), "yaml: ")}
	var at *yaml.ParserError
	if !errors.As(err, &at) {
		if strings.Contains(f.Message, "unknown anchor") {
			f.Hint = "define it further up in the same file, with & and its name"
		}
		return wrong(f)
	}
	f.Message = at.Message
	if at, key := r.webSpace(); at > 0 {
		return wrong(webSpaceAfter(Finding{File: name, Line: at}, key))
	}
	value := strings.TrimLeft(text, " \t-")
	if _, v, ok := strings.Cut(value, ": "); ok {
		value = strings.TrimLeft(v, " \t")
	}
	switch {
	case strings.HasPrefix(text, "```"):
		f.Message, f.Hint = "the line is Markdown's, which a page has around a file", "remove it"
	case strings.Contains(indent(text), "\t"):
		f.Message, f.Hint = "the line is indented with a tab", "YAML takes only spaces there"
	case strings.Contains(indent(text), nonBreaking):
		f.Message, f.Hint = webSpaces, typeOrdinary
	case strings.Contains(at.Message, "cannot start any token") && value != "":
		f.Message, f.Hint = fmt.Sprintf("a value cannot begin with %c", []rune(value)[0]), "put it in quotes"
	case strings.Contains(at.Message, "mapping values are not allowed"):
		f.Message, f.Hint = "there is a \": \" too many, or the line above has no \":\"", "put a value that has one in quotes; keys of one mapping begin in the same column"
	case strings.Contains(at.Message, "unexpected end of stream"):
		f.Line, f.Message = max(at.Line, 1), "the quote that begins here does not end"
	case strings.Contains(at.Message, "expected ',' or"):
		f.Message = "the brackets that are open here lack a comma or their end"
	case strings.Contains(at.Message, "did not find expected"):
		f.Message, f.Hint = "the line does not fit those above it", "keys of one mapping, and items of one list, begin in the same column; or there is text after a closing quote above it"
	}
	return wrong(f)
}

// shapeless is why a document, which is YAML, is none of a Compose file: it is no
// mapping, or has keys that cannot be meant.
func shapeless(name string, doc *yaml.Node) error {
	if n := root(doc); n.Kind != yaml.MappingNode {
		return wrong(Finding{File: name, Line: max(n.Line, 1), Message: "this is no Compose file", Hint: "one begins with services: on a line of its own"})
	}
	if wrong := badKeys(name, doc, nil); len(wrong) > 0 {
		return &Error{Findings: wrong}
	}
	return nil
}

// badKeys adds to found the keys that a mapping has more than once, and those
// that are indented with what is no space to YAML.
func badKeys(name string, n *yaml.Node, found []Finding) []Finding {
	first := map[string]int{}
	for i, c := range n.Content {
		found = badKeys(name, c, found)
		if n.Kind != yaml.MappingNode || i%2 == 1 || c.Kind != yaml.ScalarNode {
			continue
		}
		f := Finding{File: name, Line: c.Line, Message: fmt.Sprintf("%s is there already, on line %d", c.Value, first[c.Value]), Hint: "remove one"}
		if c.Value == "<<" {
			f.Hint = "merge several in one list: <<: [*a, *b]"
		}
		_, again := first[c.Value]
		if strings.HasPrefix(c.Value, nonBreaking) && c.Style == 0 {
			f.Message, f.Hint, again = webSpaces, typeOrdinary, true
		}
		if again {
			found = append(found, f)
		} else {
			first[c.Value] = c.Line
		}
	}
	return found
}

// Web pages have this space, which YAML takes for a letter.
const (
	nonBreaking  = "\u00a0"
	webSpaces    = "the line is indented with non-breaking spaces, as web pages have them"
	typeOrdinary = "type ordinary ones"
)

// webSpaceAfter says that a key is followed by such a space.
func webSpaceAfter(f Finding, key string) Finding {
	f.Message, f.Hint = fmt.Sprintf("there is a non-breaking space after %q, as web pages have them", key), "type an ordinary one"
	return f
}

// indent is what a line has before its first letter.
func indent(line string) string {
	return line[:len(line)-len(strings.TrimLeft(line, " \t"+nonBreaking))]
}

// wrong is the error of a file of which no more can be told than this.
func wrong(f Finding) error { return &Error{Findings: []Finding{f}} }
