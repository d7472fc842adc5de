package settings

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

// Setting is a global option. It is set by --name, by PICCOLO_NAME, or in the configuration file with '_' instead of
// '-'.
type Setting struct {
	Name, Alias, Usage, Value string
	Check                     func(string) error
	// Words lists the allowed values of an enumeration.
	Words []string
	// Node marks a daemon setting. init and join save such settings to the file if they differ from the default.
	Node bool
	// Hidden marks a setting for tests and demos.
	Hidden bool
}

// Table returns all global options.
func Table() []Setting {
	port := func(name, usage string, value int) Setting {
		return Setting{Name: name, Usage: usage, Value: strconv.Itoa(value), Check: CheckPort, Node: true}
	}
	choice := func(s Setting, words ...string) Setting {
		s.Words = words
		s.Check = oneOf(words)
		return s
	}
	return []Setting{
		{Name: "config", Usage: "configuration `FILE`", Value: config.DefaultConfigFile, Check: checkPath},
		{
			Name:  "data-dir",
			Usage: "`DIR` for the node's identity and data",
			Value: config.DefaultDataDir,
			Check: checkPath,
			Node:  true,
		},
		{
			Name:  "run-dir",
			Usage: "`DIR` for the local socket",
			Value: config.DefaultRunDir,
			Check: checkPath,
			Node:  true,
		},
		{
			Name:  "podman-socket",
			Usage: "`PATH` of Podman's socket",
			Value: config.DefaultPodmanSocket,
			Check: checkPath,
			Node:  true,
		},
		port("api-port", "`PORT` of the API (TCP)", config.DefaultAPIPort),
		port("gossip-port", "`PORT` of the gossip mesh (TCP and UDP)", config.DefaultGossipPort),
		port("etcd-peer-port", "`PORT` for etcd traffic between masters (TCP)", config.DefaultEtcdPeerPort),
		choice(Setting{Name: "link", Usage: "network link `PROFILE` of this node: lan, wifi, wan or auto (detected); " +
			"a change takes effect when the daemon restarts", Node: true},
			string(gossip.ProfileLAN), string(gossip.ProfileWiFi), string(gossip.ProfileWAN), config.LinkAuto),
		choice(Setting{Name: "discovery", Usage: "mDNS discovery `MODE`, on or off: masters announce themselves, " +
			"so that nodes can find a master whose address changed", Value: "on", Node: true}, "on", "off"),
		{
			Name: "network",
			Usage: "address `RANGE` of a new cluster's network, a private /16 such as 10.9.0.0/16; " +
				"by default a free range is chosen",
			Check: checkRange,
			Node:  true,
		},
		{Name: "server", Usage: "`URL` to connect to: https://HOST:7443 or unix:///PATH", Check: CheckServer},
		{Name: "cluster", Usage: "`NAME` of the child cluster to act on", Check: topology.ValidateName},
		choice(
			Setting{Name: "output", Alias: "o", Usage: "output `FORMAT`: table, wide, json, yaml", Value: "table"},
			"table", "wide", "json", "yaml",
		),
		choice(Setting{Name: "log-level", Usage: "log `LEVEL` of this node: debug, info, warn or error; " +
			"overrides the level set in the cluster (see piccolo node log-level)", Node: true}, LogLevels()...),
		choice(
			Setting{Name: "log-format", Usage: "log `FORMAT`: text or json", Value: "text", Node: true},
			"text", "json",
		),
		{
			Name:   "podman-root",
			Usage:  "`DIR` of Podman's storage",
			Value:  "/var/lib/containers/storage",
			Check:  checkPath,
			Node:   true,
			Hidden: true,
		},
		{
			Name:   "certificate-lifetime",
			Usage:  "validity `DURATION` of the node certificates that a master signs",
			Value:  "0s",
			Check:  checkLifetime,
			Node:   true,
			Hidden: true,
		},
	}
}

// OnlyForNode reports whether a setting has no effect on a client. A client needs the directories to find the
// local daemon.
func OnlyForNode(name string) bool {
	findsDaemon := name == "data-dir" || name == "run-dir"
	return !findsDaemon && slices.ContainsFunc(Table(), func(s Setting) bool { return s.Node && s.Name == name })
}

// LogLevels returns the values of the setting log-level.
func LogLevels() []string { return []string{"debug", "info", "warn", "error"} }

// Env returns the name of the setting's environment variable.
func (s Setting) Env() string {
	return "PICCOLO_" + strings.ToUpper(strings.ReplaceAll(s.Name, "-", "_"))
}

// Key returns the setting's key in the configuration file.
func (s Setting) Key() string { return strings.ReplaceAll(s.Name, "-", "_") }

// Flag returns the setting's global flag.
func (s Setting) Flag() ucli.Flag {
	f := &ucli.StringFlag{Name: s.Name, Usage: s.Usage + " [$" + s.Env() + "]", DefaultText: s.Value, Hidden: s.Hidden}
	if s.Alias != "" {
		f.Aliases = []string{s.Alias}
	}
	return f
}

// Values maps the name of each global option to its resolved value.
type Values map[string]string

// Resolve determines each setting from the command line (flag), the environment (lookup) and the configuration file, in
// that order of precedence. A missing file is an error only if its path was set explicitly. If the error is
// UnknownKeys, the returned settings are still valid.
func Resolve(flag, lookup func(string) (string, bool)) (Values, error) {
	table := Table()
	out := Values{}
	layered := func(s Setting) (value, origin string) {
		if v, ok := flag(s.Name); ok {
			return v, "flag --" + s.Name
		}
		if v, ok := lookup(s.Env()); ok && v != "" {
			return v, s.Env()
		}
		return s.Value, ""
	}
	path, origin := layered(table[0])
	if err := checkPath(path); err != nil {
		return nil, api.Invalidf("%s: %w", origin, err)
	}
	file, err := ReadFile(path, origin != "")
	if _, unknown := errors.AsType[UnknownKeys](err); err != nil && !unknown {
		return nil, err
	}
	for _, s := range table {
		value, origin := layered(s)
		if f, ok := file[s.Key()]; ok && origin == "" {
			value = f.Value
			origin = fmt.Sprintf("%s:%d: %s", path, f.Line, s.Key())
		}
		if value != s.Value { // a default is always valid, even if it is empty
			if err := s.Check(value); err != nil {
				return nil, api.Invalidf("%s: %w", origin, err)
			}
		}
		out[s.Name] = value
	}
	return out, err
}

// Options converts the validated settings to node options.
func (s Values) Options() config.Options {
	number := func(name string) int { n, _ := strconv.Atoi(s[name]); return n }
	lifetime, _ := time.ParseDuration(s["certificate-lifetime"])
	network, _ := topology.ParseNetworkRange(s["network"])
	return config.Options{
		DataDir: s["data-dir"], RunDir: s["run-dir"], PodmanSocket: s["podman-socket"], PodmanRoot: s["podman-root"],
		APIPort: number("api-port"), GossipPort: number("gossip-port"), EtcdPeerPort: number("etcd-peer-port"),
		CertificateLifetime: lifetime, Link: s["link"], NetworkRange: network, NoDiscovery: s["discovery"] == "off",
	}
}

// Changed returns the node settings that differ from their defaults, keyed as in the configuration file.
func (s Values) Changed() map[string]string {
	out := map[string]string{}
	for _, t := range Table() {
		if t.Node && s[t.Name] != t.Value {
			out[t.Key()] = s[t.Name]
		}
	}
	return out
}

// CheckPort returns an error unless v is a port number.
func CheckPort(v string) error {
	if n, err := strconv.Atoi(v); err != nil || n < 1 || n > 65535 {
		return fmt.Errorf("invalid port %q: must be between 1 and 65535", topology.Shorten(v))
	}
	return nil
}

func checkRange(v string) error {
	_, err := topology.ParseNetworkRange(v)
	return err
}

func checkPath(v string) error {
	switch {
	case !filepath.IsAbs(v):
		return fmt.Errorf("%q is not an absolute path", topology.Shorten(v))
	case strings.ContainsFunc(v, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return fmt.Errorf("%q contains a control character", topology.Shorten(v))
	case len(v) > 1024:
		return fmt.Errorf("the path is too long (%d bytes): the limit is 1024", len(v))
	}
	return nil
}

func checkLifetime(v string) error {
	if d, err := time.ParseDuration(v); err != nil || d < 0 {
		return fmt.Errorf("invalid duration %q: use a value such as 10m", topology.Shorten(v))
	}
	return nil
}

// CheckServer accepts https://HOST[:PORT] and unix:///PATH.
func CheckServer(v string) error {
	u, err := url.Parse(v)
	switch {
	case err != nil:
		return fmt.Errorf("invalid URL %q: use https://HOST:%d", topology.Shorten(v), config.DefaultAPIPort)
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return fmt.Errorf("a server URL must not contain a user, query or fragment: use https://HOST:%d",
			config.DefaultAPIPort)
	case u.Scheme == "unix" && u.Host == "" && filepath.IsAbs(u.Path):
		return nil
	case u.Scheme != "https" || u.Hostname() == "" || strings.Trim(u.Path, "/") != "":
		return fmt.Errorf("invalid server %q: use https://HOST:%d or unix:///PATH",
			topology.Shorten(v), config.DefaultAPIPort)
	case u.Port() != "":
		return CheckPort(u.Port())
	}
	return nil
}

func oneOf(words []string) func(string) error {
	return func(v string) error {
		if slices.Contains(words, v) {
			return nil
		}
		return fmt.Errorf("invalid value %q: must be one of %s", topology.Shorten(v), strings.Join(words, ", "))
	}
}

// MaxFile is the maximum size of a configuration file in bytes.
const MaxFile = 64 << 10

// Entry is a value in the configuration file.
type Entry struct {
	Value string
	Line  int
}

// UnknownKeys is the error for one or more configuration keys that this release does not recognize. It is returned
// together with the valid entries, so that the daemon can still start.
type UnknownKeys []*api.Error

func (u UnknownKeys) Error() string { return u[0].Error() }

func (u UnknownKeys) Unwrap() error { return u[0] }

// ReadFile reads the configuration file. A missing file counts as empty unless named is true. The error may be
// UnknownKeys.
func ReadFile(path string, named bool) (map[string]Entry, error) {
	text, err := ReadBounded(path, MaxFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !named:
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("cannot read configuration: %w", err)
	}
	return ParseFile(path, text)
}

// ReadBounded is like ReadAll for the file at path.
func ReadBounded(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(f, path, limit)
}

// ReadAll returns the text in r as UTF-8. It fails if r has more than limit bytes.
func ReadAll(r io.Reader, name string, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", name, limit)
	}
	return textfile.Decode(text), nil
}

// ParseFile parses "key: value" lines. Errors include the file, line and key, and may be UnknownKeys.
func ParseFile(path string, text []byte) (map[string]Entry, error) {
	var doc yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	switch err := in.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("cannot read configuration: %w", YamlError(path, text, err))
	case len(doc.Content) == 0:
		return nil, nil
	}
	if err := in.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, api.Invalidf("cannot read configuration %s: it must contain a single YAML document", path)
	}
	m := doc.Content[0]
	if m.Kind == yaml.ScalarNode && m.Tag == "!!null" {
		return nil, nil
	}
	if m.Kind != yaml.MappingNode {
		return nil, api.Invalidf("%s:%d: the file must consist of key: value lines", path, m.Line)
	}
	known := fileKeys()
	out := map[string]Entry{}
	var unknown UnknownKeys
	for i := 0; i+1 < len(m.Content); i += 2 {
		key, value := m.Content[i], m.Content[i+1]
		if !slices.Contains(known, key.Value) || key.Kind != yaml.ScalarNode {
			unknown = append(unknown, unknownKey(path, key, known))
			continue
		}
		if _, twice := out[key.Value]; twice {
			return nil, api.Invalidf("%s:%d: duplicate key %q", path, key.Line, key.Value)
		}
		if value.Kind != yaml.ScalarNode {
			return nil, api.Invalidf("%s:%d: %s must be a single value", path, value.Line, key.Value)
		}
		if value.Tag == "!!null" {
			continue // a key without a value counts as unset
		}
		out[key.Value] = Entry{Value: value.Value, Line: value.Line}
	}
	if unknown != nil {
		return out, unknown
	}
	return out, nil
}

func unknownKey(path string, key *yaml.Node, known []string) *api.Error {
	e := api.Invalidf("%s:%d: unknown key %q", path, key.Line, topology.Shorten(key.Value))
	if near := display.Nearest(strings.ReplaceAll(key.Value, "-", "_"), known); near != "" {
		return e.WithHint("did you mean %q?", near)
	}
	return e.WithHint("valid keys are: %s", strings.Join(known, ", "))
}

// YamlError describes a YAML syntax error, with its line number if possible.
func YamlError(path string, text []byte, err error) error {
	if syntax := compose.SyntaxError(path, text); syntax != nil {
		return syntax
	}
	return fmt.Errorf("%s: %w", path, err)
}

func fileKeys() []string {
	var out []string
	for _, s := range Table() {
		if s.Name != "config" {
			out = append(out, s.Key())
		}
	}
	return out
}

// keyLine formats a line of the configuration file, leaving numbers unquoted.
func keyLine(key, value string) (string, error) {
	if n, err := strconv.Atoi(value); err == nil && strconv.Itoa(n) == value {
		return key + ": " + value, nil
	}
	quoted, err := yaml.Marshal(map[string]string{key: value})
	return strings.TrimRight(string(quoted), "\n"), err
}

func listOf(set map[string]string) string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(set)) {
		out = append(out, key+": "+set[key])
	}
	return strings.Join(out, ", ")
}

// UpdateFile sets keys in the configuration file and preserves everything else, including comments. It does not write
// the file if nothing changes.
func UpdateFile(path string, set map[string]string) error {
	text, err := ReadBounded(path, MaxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot write configuration: %w", err)
	}
	updated, err := SetKeys(text, set)
	if err != nil {
		return fmt.Errorf("cannot write configuration %s: %w", path, err)
	}
	if bytes.Equal(updated, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("cannot write configuration: %w", err)
	}
	if err := renameio.WriteFile(path, updated, 0o644); err != nil {
		return fmt.Errorf("cannot write configuration: %w", err)
	}
	return nil
}

// SetKeys edits text line by line, because re-encoding the parsed document would move the user's comments.
func SetKeys(text []byte, set map[string]string) ([]byte, error) {
	have, err := ParseFile("file", text)
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimRight(string(text), "\n"), "\n")
	if len(text) == 0 {
		lines = nil
	}
	changed := false
	for _, key := range fileKeys() {
		value, ok := set[key]
		if !ok || have[key].Value == value && have[key].Line > 0 {
			continue
		}
		line, err := keyLine(key, value)
		if err != nil {
			return nil, err
		}
		at := slices.IndexFunc(lines, func(l string) bool { return strings.HasPrefix(l, key+":") })
		changed = true
		if at < 0 {
			lines = append(lines, line)
			continue
		}
		lines[at] = line
	}
	if !changed {
		return text, nil
	}
	updated := []byte(strings.Join(lines, "\n") + "\n")
	after, err := ParseFile("file", updated)
	if err != nil {
		return nil, fmt.Errorf("the file cannot be edited automatically: set %s manually", listOf(set))
	}
	for key, value := range set {
		if after[key].Value != value {
			return nil, fmt.Errorf("the file cannot be edited automatically: set %s to %q manually", key, value)
		}
	}
	return updated, nil
}
