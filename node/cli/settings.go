package cli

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
	"go.yaml.in/yaml/v3"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// setting is a global option. It is set by --name, by PICCOLO_NAME, or in the configuration file with '_' instead of
// '-'.
type setting struct {
	name, alias, usage, value string
	check                     func(string) error
	// words lists the allowed values of an enumeration.
	words []string
	// node marks a daemon setting. init and join save such settings to the file if they differ from the default.
	node bool
	// hidden marks a setting for tests and demos.
	hidden bool
}

// settingTable returns all global options.
func settingTable() []setting {
	port := func(name, usage string, value int) setting {
		return setting{name: name, usage: usage, value: strconv.Itoa(value), check: checkPort, node: true}
	}
	choice := func(s setting, words ...string) setting {
		s.words, s.check = words, oneOf(words)
		return s
	}
	return []setting{
		{name: "config", usage: "configuration `FILE`", value: config.DefaultConfigFile, check: checkPath},
		{name: "data-dir", usage: "`DIR` for the node's identity and data", value: config.DefaultDataDir, check: checkPath, node: true},
		{name: "run-dir", usage: "`DIR` for the local socket", value: config.DefaultRunDir, check: checkPath, node: true},
		{name: "podman-socket", usage: "`PATH` of Podman's socket", value: config.DefaultPodmanSocket, check: checkPath, node: true},
		port("api-port", "`PORT` of the API (TCP)", config.DefaultAPIPort),
		port("gossip-port", "`PORT` of the gossip mesh (TCP and UDP)", config.DefaultGossipPort),
		port("etcd-peer-port", "`PORT` for etcd traffic between masters (TCP)", config.DefaultEtcdPeerPort),
		choice(setting{name: "link", usage: "network link `PROFILE` of this node: lan, wifi, wan or auto (detected); a change takes effect when the daemon restarts", node: true},
			string(gossip.ProfileLAN), string(gossip.ProfileWiFi), string(gossip.ProfileWAN), config.LinkAuto),
		choice(setting{name: "discovery", usage: "mDNS discovery `MODE`, on or off: masters announce themselves, so that nodes can find a master whose address changed", value: "on", node: true}, "on", "off"),
		{name: "network", usage: "address `RANGE` of a new cluster's network, a private /16 such as 10.9.0.0/16; by default a free range is chosen", check: checkRange, node: true},
		{name: "server", usage: "`URL` to connect to: https://HOST:7443 or unix:///PATH", check: checkServer},
		{name: "cluster", usage: "`NAME` of the child cluster to act on", check: topology.ValidateName},
		choice(setting{name: "output", alias: "o", usage: "output `FORMAT`: table, wide, json, yaml", value: "table"}, "table", "wide", "json", "yaml"),
		choice(setting{name: "log-level", usage: "log `LEVEL` of this node: debug, info, warn or error; overrides the level set in the cluster (see piccolo node log-level)", node: true}, logLevels()...),
		choice(setting{name: "log-format", usage: "log `FORMAT`: text or json", value: "text", node: true}, "text", "json"),
		{name: "podman-root", usage: "`DIR` of Podman's storage", value: "/var/lib/containers/storage", check: checkPath, node: true, hidden: true},
		{name: "certificate-lifetime", usage: "validity `DURATION` of the node certificates that a master signs", value: "0s", check: checkLifetime, node: true, hidden: true},
	}
}

func logLevels() []string { return []string{"debug", "info", "warn", "error"} }

func (s setting) env() string {
	return "PICCOLO_" + strings.ToUpper(strings.ReplaceAll(s.name, "-", "_"))
}
func (s setting) key() string { return strings.ReplaceAll(s.name, "-", "_") }

func (s setting) flag() ucli.Flag {
	f := &ucli.StringFlag{Name: s.name, Usage: s.usage + " [$" + s.env() + "]", DefaultText: s.value, Hidden: s.hidden}
	if s.alias != "" {
		f.Aliases = []string{s.alias}
	}
	return f
}

// settings maps the name of each global option to its resolved value.
type settings map[string]string

// resolve determines each setting from the command line (flag), the environment (lookup) and the configuration file, in
// that order of precedence. A missing file is an error only if its path was set explicitly. If the error is
// unknownKeys, the returned settings are still valid.
func resolve(flag, lookup func(string) (string, bool)) (settings, error) {
	table := settingTable()
	out := settings{}
	layered := func(s setting) (value, origin string) {
		if v, ok := flag(s.name); ok {
			return v, "flag --" + s.name
		}
		if v, ok := lookup(s.env()); ok && v != "" {
			return v, s.env()
		}
		return s.value, ""
	}
	path, origin := layered(table[0])
	if err := checkPath(path); err != nil {
		return nil, api.Invalidf("%s: %w", origin, err)
	}
	file, err := readFile(path, origin != "")
	if _, unknown := errors.AsType[unknownKeys](err); err != nil && !unknown {
		return nil, err
	}
	for _, s := range table {
		value, origin := layered(s)
		if f, ok := file[s.key()]; ok && origin == "" {
			value, origin = f.value, fmt.Sprintf("%s:%d: %s", path, f.line, s.key())
		}
		if value != s.value { // a default is always valid, even if it is empty
			if err := s.check(value); err != nil {
				return nil, api.Invalidf("%s: %w", origin, err)
			}
		}
		out[s.name] = value
	}
	return out, err
}

// options converts the validated settings to node options.
func (s settings) options() config.Options {
	number := func(name string) int { n, _ := strconv.Atoi(s[name]); return n }
	lifetime, _ := time.ParseDuration(s["certificate-lifetime"])
	network, _ := topology.ParseNetworkRange(s["network"])
	return config.Options{
		DataDir: s["data-dir"], RunDir: s["run-dir"], PodmanSocket: s["podman-socket"], PodmanRoot: s["podman-root"],
		APIPort: number("api-port"), GossipPort: number("gossip-port"), EtcdPeerPort: number("etcd-peer-port"),
		CertificateLifetime: lifetime, Link: s["link"], NetworkRange: network, NoDiscovery: s["discovery"] == "off",
	}
}

// changed returns the node settings that differ from their defaults, keyed as in the configuration file.
func (s settings) changed() map[string]string {
	out := map[string]string{}
	for _, t := range settingTable() {
		if t.node && s[t.name] != t.value {
			out[t.key()] = s[t.name]
		}
	}
	return out
}

func checkPort(v string) error {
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

// checkServer accepts https://HOST[:PORT] and unix:///PATH.
func checkServer(v string) error {
	u, err := url.Parse(v)
	switch {
	case err != nil:
		return fmt.Errorf("invalid URL %q: use https://HOST:%d", topology.Shorten(v), config.DefaultAPIPort)
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return fmt.Errorf("a server URL must not contain a user, query or fragment: use https://HOST:%d", config.DefaultAPIPort)
	case u.Scheme == "unix" && u.Host == "" && filepath.IsAbs(u.Path):
		return nil
	case u.Scheme != "https" || u.Hostname() == "" || strings.Trim(u.Path, "/") != "":
		return fmt.Errorf("invalid server %q: use https://HOST:%d or unix:///PATH", topology.Shorten(v), config.DefaultAPIPort)
	case u.Port() != "":
		return checkPort(u.Port())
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

// maxFile is the maximum size of a configuration file in bytes.
const maxFile = 64 << 10

// entry is a value in the configuration file.
type entry struct {
	value string
	line  int
}

// unknownKeys is the error for one or more configuration keys that this release does not recognize. It is returned
// together with the valid entries, so that the daemon can still start.
type unknownKeys []*api.Error

func (u unknownKeys) Error() string { return u[0].Error() }
func (u unknownKeys) Unwrap() error { return u[0] }

// readFile reads the configuration file. A missing file counts as empty unless named is true. The error may be
// unknownKeys.
func readFile(path string, named bool) (map[string]entry, error) {
	text, err := readBounded(path, maxFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !named:
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("cannot read configuration: %w", err)
	}
	return parseFile(path, text)
}

func readBounded(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(f, path, limit)
}

// readAll reads r and fails if it has more than limit bytes.
func readAll(r io.Reader, name string, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, fmt.Errorf("%s is larger than %d bytes", name, limit)
	}
	return text, nil
}

// parseFile parses "key: value" lines. Errors include the file, line and key, and may be unknownKeys.
func parseFile(path string, text []byte) (map[string]entry, error) {
	var doc yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	switch err := in.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("cannot read configuration: %w", yamlError(path, text, err))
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
	out := map[string]entry{}
	var unknown unknownKeys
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
		out[key.Value] = entry{value: value.Value, line: value.Line}
	}
	if unknown != nil {
		return out, unknown
	}
	return out, nil
}

func unknownKey(path string, key *yaml.Node, known []string) *api.Error {
	e := api.Invalidf("%s:%d: unknown key %q", path, key.Line, topology.Shorten(key.Value))
	if near := nearest(strings.ReplaceAll(key.Value, "-", "_"), known); near != "" {
		return e.WithHint("did you mean %q?", near)
	}
	return e.WithHint("valid keys are: %s", strings.Join(known, ", "))
}

// yamlError describes a YAML syntax error, with its line number if possible.
func yamlError(path string, text []byte, err error) error {
	if syntax := compose.SyntaxError(path, text); syntax != nil {
		return syntax
	}
	return fmt.Errorf("%s: %w", path, err)
}

func fileKeys() []string {
	var out []string
	for _, s := range settingTable() {
		if s.name != "config" {
			out = append(out, s.key())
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

// updateFile sets keys in the configuration file and preserves everything else, including comments. It does not write
// the file if nothing changes.
func updateFile(path string, set map[string]string) error {
	text, err := readBounded(path, maxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot write configuration: %w", err)
	}
	updated, err := setKeys(text, set)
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

// setKeys edits text line by line, because re-encoding the parsed document would move the user's comments.
func setKeys(text []byte, set map[string]string) ([]byte, error) {
	have, err := parseFile("file", text)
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
		if !ok || have[key].value == value && have[key].line > 0 {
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
	after, err := parseFile("file", updated)
	if err != nil {
		return nil, fmt.Errorf("the file cannot be edited automatically: set %s manually", listOf(set))
	}
	for key, value := range set {
		if after[key].value != value {
			return nil, fmt.Errorf("the file cannot be edited automatically: set %s to %q manually", key, value)
		}
	}
	return updated, nil
}
