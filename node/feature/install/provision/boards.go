package provision

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// Board is a board as specified by the user.
type Board struct {
	// Address is [USER@]HOST[:PORT]. HOST may be an alias from the user's ssh configuration.
	Address string
	// Name is the node name. It defaults to the board's host name.
	Name string
	// Role is optional. If it is empty, Options.Masters determines the role.
	Role   topology.Role
	Labels map[string]string
	// Advertise is IP[:PORT], as for `piccolo join`.
	Advertise string
	// Storage is the mount point of a disk for the node's storage. It is optional.
	Storage string
}

// ParseBoard parses [NAME=]ADDRESS.
func ParseBoard(word string) (Board, error) {
	b := Board{Address: word}
	if name, address, named := strings.Cut(word, "="); named {
		if err := topology.ValidateName(name); err != nil {
			return b, api.Invalidf("board %q: %w", topology.Shorten(address), err)
		}
		b = Board{Address: address, Name: name}
	}
	return b, b.validate()
}

// addressPattern rejects input that ssh would parse as an option or pass to a shell in a ProxyCommand.
var addressPattern = lean.Regexp(`^(?:(\w[\w.@-]*)@)?(?:(\w[\w.-]*)|\[([\w:.%-]+)\])(?::([0-9]{1,5}))?$`)

// sshTarget returns the ssh arguments for an address.
func sshTarget(address string) ([]string, error) {
	text := strings.TrimPrefix(address, "ssh://")
	at := strings.LastIndexByte(text, '@') + 1
	if ip, err := netip.ParseAddr(text[at:]); err == nil && ip.Is6() {
		text = text[:at] + "[" + text[at:] + "]"
	}
	m := addressPattern.FindStringSubmatch(text)
	bad := api.Invalidf("invalid board address %q", topology.Shorten(address)).
		WithHint("use a form such as pi@10.0.0.11 or pi@kitchen.local:2222, or a Host from your ssh configuration")
	if m == nil || len(text) > 320 || strings.HasPrefix(m[3], "-") {
		return nil, bad
	}
	var args []string
	if m[1] != "" {
		args = append(args, "-l", m[1])
	}
	if m[4] != "" {
		if port, _ := strconv.Atoi(m[4]); port < 1 || port > 65535 {
			return nil, bad
		}
		args = append(args, "-p", m[4])
	}
	return append(args, "--", m[2]+m[3]), nil
}

func (b Board) validate() error {
	if _, err := sshTarget(b.Address); err != nil {
		return err
	}
	err := topology.ValidateLabels(b.Labels)
	if err == nil && b.Name != "" {
		err = topology.ValidateName(b.Name)
	}
	if err == nil && b.Role != "" && !b.Role.Valid() {
		err = fmt.Errorf("invalid role %q: must be sub or master", topology.Shorten(string(b.Role)))
	}
	if err == nil && b.Advertise != "" {
		_, noIP := netip.ParseAddr(b.Advertise)
		if _, noPort := netip.ParseAddrPort(b.Advertise); noIP != nil && noPort != nil {
			err = fmt.Errorf("invalid advertise address %q: must be IP or IP:PORT", topology.Shorten(b.Advertise))
		}
	}
	if err == nil && b.Storage != "" {
		err = storage.CheckPath(b.Storage)
	}
	if err != nil {
		return api.Invalidf("board %s: %w", b.Address, err)
	}
	return nil
}

// validateBoards rejects an empty list, invalid boards and duplicates.
func validateBoards(boards []Board) error {
	if len(boards) == 0 {
		return api.Invalidf("no boards specified").
			WithHint("list them as arguments, such as pi@10.0.0.11 pi@10.0.0.12, or use -f boards.yaml")
	}
	for i, b := range boards {
		if err := b.validate(); err != nil {
			return err
		}
		for _, earlier := range boards[:i] {
			if earlier.Address == b.Address {
				return api.Invalidf("board %s is listed twice", b.Address)
			}
			if b.Name != "" && earlier.Name == b.Name {
				return api.Invalidf("boards %s and %s have the same name, %s", earlier.Address, b.Address, b.Name)
			}
		}
	}
	return nil
}

// flags returns the board's flags for `piccolo init` and `piccolo join`.
func (b Board) flags() []string {
	flags := []string{"--name=" + b.Name}
	if b.Advertise != "" {
		flags = append(flags, "--advertise="+b.Advertise)
	}
	for _, key := range slices.Sorted(maps.Keys(b.Labels)) {
		flags = append(flags, "--label="+key+"="+b.Labels[key])
	}
	return flags
}

// tabIndent matches a line indented with a tab, which YAML rejects but which looks correct in an editor.
var tabIndent = lean.Regexp(`(?m)^ *\t[ \t]*[^\s#]`)

// fence matches a Markdown code fence.
var fence = lean.Regexp("(?m)^[ \t]*(```|~~~).*$")

// unpasted removes artifacts of copying from a web page or chat: Markdown fences, no-break spaces and zero-width
// spaces. No valid value contains them. Line numbers are preserved.
func unpasted(text []byte) []byte {
	return fence.Compiled().ReplaceAll(bytes.Map(func(r rune) rune {
		switch {
		case unicode.Is(unicode.Zs, r):
			return ' '
		case r == '\u200b':
			return -1
		}
		return r
	}, text), nil)
}

// ParseFile parses boards.yaml, a list of boards at the top level or under the key "boards".
func ParseFile(name string, text []byte) ([]Board, error) {
	boards, err := parseFile(unpasted(textfile.Decode(text)))
	if err != nil {
		return nil, api.Invalidf("read %s: %s", name, strings.TrimPrefix(err.Error(), "yaml: ")).
			WithHint("write the file as a list such as: " +
				"boards: [{address: pi@10.0.0.11, name: kitchen, role: master, labels: {room: kitchen}}]")
	}
	return boards, nil
}

func parseFile(text []byte) ([]Board, error) {
	var doc, more yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	switch err := in.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, errors.New("the file is empty")
	case err != nil:
		if at := tabIndent.Compiled().FindIndex(text); at != nil {
			return nil, fmt.Errorf("line %d is indented with a tab: use spaces",
				1+bytes.Count(text[:at[0]], []byte("\n")))
		}
		return nil, err
	}
	if err := in.Decode(&more); !errors.Is(err, io.EOF) && (err != nil || more.Content[0].Tag != "!!null") {
		return nil, errors.New("the file must contain exactly one YAML document")
	}
	list := doc.Content[0]
	if list.Kind == yaml.MappingNode && len(list.Content) == 2 && list.Content[0].Value == "boards" {
		list = list.Content[1]
	}
	if list.Kind != yaml.SequenceNode || len(list.Content) == 0 {
		return nil, fmt.Errorf(`line %d: expected a list of boards, at the top level or under the single key "boards"`,
			list.Line)
	}
	var boards []Board
	for _, entry := range list.Content {
		b, err := parseEntry(entry)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", entry.Line, err)
		}
		boards = append(boards, b)
	}
	return boards, nil
}

func parseEntry(entry *yaml.Node) (Board, error) {
	if entry.Kind == yaml.ScalarNode {
		return ParseBoard(entry.Value)
	}
	var b Board
	var fields map[string]yaml.Node
	if entry.Decode(&fields) != nil {
		return b, errors.New("a board must be an address, " +
			"or a mapping with the keys address, name, role, labels, advertise and storage, each at most once")
	}
	into := map[string]any{
		"address":   &b.Address,
		"name":      &b.Name,
		"role":      &b.Role,
		"labels":    &b.Labels,
		"advertise": &b.Advertise,
		"storage":   &b.Storage,
	}
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		value := fields[key]
		switch {
		case into[key] == nil:
			return b, fmt.Errorf("unknown key %q: valid keys are address, name, role, labels, advertise and storage",
				topology.Shorten(key))
		case value.Decode(into[key]) == nil:
		case key == "labels":
			return b, errors.New("labels must be a mapping with unique keys, such as {room: kitchen}")
		default:
			return b, fmt.Errorf("%s must be a single value", key)
		}
	}
	if b.Address == "" {
		return b, errors.New("the board has no address")
	}
	return b, b.validate()
}
