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

// setting is one global option: --name, PICCOLO_NAME, and name in the file
// with '_' for '-'.
type setting struct {
	name, alias, usage, value string
	check                     func(string) error
	// words are all that may be said, where there are only a few.
	words []string
	// node settings are the daemon's too: init and join write those that
	// differ from the default into the file.
	node bool
	// hidden ones are for tests and demonstrations.
	hidden bool
}

// settingTable is the one list of global options.
func settingTable() []setting {
	port := func(name, usage string, value int) setting {
		return setting{name: name, usage: usage, value: strconv.Itoa(value), check: checkPort, node: true}
	}
	choice := func(s setting, words ...string) setting {
		s.words, s.check = words, oneOf(s.value, words...)
		return s
	}
	return []setting{
		{name: "config", usage: "configuration `FILE`", value: config.DefaultConfigFile, check: checkPath},
		{name: "data-dir", usage: "`DIR` of the node's identity and data", value: config.DefaultDataDir, check: checkPath, node: true},
		{name: "run-dir", usage: "`DIR` of the local socket", value: config.DefaultRunDir, check: checkPath, node: true},
		{name: "podman-socket", usage: "`PATH` of Podman's socket", value: config.DefaultPodmanSocket, check: checkPath, node: true},
		port("api-port", "`PORT` of the API (TCP)", config.DefaultAPIPort),
		port("gossip-port", "`PORT` of the gossip mesh (TCP and UDP)", config.DefaultGossipPort),
		port("etcd-peer-port", "`PORT` of a master's etcd for other masters (TCP)", config.DefaultEtcdPeerPort),
		choice(setting{name: "link", usage: "`PROFILE` of this node's link: lan, wifi, wan, or auto (found out); of a member, from its daemon's next start", node: true},
			string(gossip.ProfileLAN), string(gossip.ProfileWiFi), string(gossip.ProfileWAN), config.LinkAuto),
		choice(setting{name: "discovery", usage: "`SWITCH`, on or off: whether a master announces itself on its network (mDNS) and nodes look there for one that has moved", value: "on", node: true}, "on", "off"),
		{name: "network", usage: "`RANGE` of the cluster's own network, a private /16 such as 10.9.0.0/16, for a new cluster; without it a free one is chosen", check: checkRange, node: true},
		{name: "server", usage: "`URL` of a master (https://HOST:7443) or of a socket (unix:///PATH) to talk to", check: checkServer},
		{name: "cluster", usage: "`NAME` of a cluster below the one that is asked, which is to answer in its place (piccolo cluster ls)", check: checkCluster},
		choice(setting{name: "output", alias: "o", usage: "`FORMAT` of the answer: table, wide, json, yaml", value: "table"}, "table", "wide", "json", "yaml"),
		choice(setting{name: "log-level", usage: "`LEVEL` of this node's log: debug, info, warn or error; without it the cluster decides (piccolo node log-level)", node: true}, logLevels()...),
		choice(setting{name: "log-format", usage: "`FORMAT` of the log: text or json", value: "text", node: true}, "text", "json"),
		{name: "podman-root", usage: "`DIR` of Podman's storage", value: "/var/lib/containers/storage", check: checkPath, node: true, hidden: true},
		{name: "certificate-lifetime", usage: "`DURATION` of the node certificates a master signs", value: "0s", check: checkLifetime, node: true, hidden: true},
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

// settings are the values of the table after flags, environment and file.
type settings map[string]string

// resolve finds every setting: flag says what the command line has, lookup
// what the environment has. The file may be missing only where nobody named
// it. Where the error is unknownKeys, the settings are there anyway.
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
	var unknown unknownKeys
	if err != nil && !errors.As(err, &unknown) {
		return nil, err
	}
	for _, s := range table {
		value, origin := layered(s)
		if f, ok := file[s.key()]; ok && origin == "" {
			value, origin = f.value, fmt.Sprintf("%s:%d: %s", path, f.line, s.key())
		}
		if origin != "" && s.check != nil {
			if err := s.check(value); err != nil {
				return nil, api.Invalidf("%s: %w", origin, err)
			}
		}
		out[s.name] = value
	}
	return out, err
}

// options are what package node needs of the settings; all were checked.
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

// changed returns the node settings that differ from their default, by the
// file's keys.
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
		return fmt.Errorf("%q is not a port: use 1 to 65535", topology.Shorten(v))
	}
	return nil
}

func checkRange(v string) error {
	if v == "" {
		return nil
	}
	_, err := topology.ParseNetworkRange(v)
	return err
}

func checkCluster(v string) error {
	if v == "" {
		return nil
	}
	return topology.ValidateName(v)
}

func checkPath(v string) error {
	switch {
	case !filepath.IsAbs(v):
		return fmt.Errorf("%q is not an absolute path", topology.Shorten(v))
	case strings.ContainsFunc(v, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return fmt.Errorf("%q has a control character in it", topology.Shorten(v))
	case len(v) > 1024:
		return fmt.Errorf("the path is %d bytes long: at most 1024 are allowed", len(v))
	}
	return nil
}

func checkLifetime(v string) error {
	if d, err := time.ParseDuration(v); err != nil || d < 0 {
		return fmt.Errorf("%q is not a duration such as 10m", topology.Shorten(v))
	}
	return nil
}

// checkServer accepts https://HOST[:PORT] and unix:///PATH.
func checkServer(v string) error {
	if v == "" {
		return nil
	}
	u, err := url.Parse(v)
	switch {
	case err != nil:
		return fmt.Errorf("%q is not a URL: use https://HOST:%d", topology.Shorten(v), config.DefaultAPIPort)
	case u.User != nil || u.RawQuery != "" || u.Fragment != "":
		return fmt.Errorf("a server has no user, query or fragment: use https://HOST:%d", config.DefaultAPIPort)
	case u.Scheme == "unix" && u.Host == "" && filepath.IsAbs(u.Path):
		return nil
	case u.Scheme != "https" || u.Hostname() == "" || strings.Trim(u.Path, "/") != "":
		return fmt.Errorf("%q is not a server: use https://HOST:%d or unix:///PATH", topology.Shorten(v), config.DefaultAPIPort)
	case u.Port() != "":
		return checkPort(u.Port())
	}
	return nil
}

// oneOf takes these words, and the default, which may be none of them.
func oneOf(value string, words ...string) func(string) error {
	return func(v string) error {
		if v == value || slices.Contains(words, v) {
			return nil
		}
		return fmt.Errorf("%q is not one of %s", topology.Shorten(v), strings.Join(words, ", "))
	}
}

// maxFile bounds a configuration file, in bytes.
const maxFile = 64 << 10

// entry is one line of the configuration file.
type entry struct {
	value string
	line  int
}

// unknownKeys are those keys of a file that this release does not know, at least one. It
// comes with everything else that the file says: a daemon works with that.
type unknownKeys []*api.Error

func (u unknownKeys) Error() string { return u[0].Error() }
func (u unknownKeys) Unwrap() error { return u[0] }

// readFile reads the configuration file. A missing one is empty unless
// somebody named it. The error may be unknownKeys.
func readFile(path string, named bool) (map[string]entry, error) {
	text, err := readBounded(path, maxFile)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !named:
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("read configuration: %w", err)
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

// readAll refuses what is larger than limit bytes.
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

// parseFile reads "key: value" lines; errors name file, line and key. The error may be
// unknownKeys.
func parseFile(path string, text []byte) (map[string]entry, error) {
	var doc yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	switch err := in.Decode(&doc); {
	case errors.Is(err, io.EOF):
		return nil, nil
	case err != nil:
		return nil, api.Invalidf("read configuration: %w", yamlError(path, text, err))
	case len(doc.Content) == 0:
		return nil, nil
	}
	if err := in.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return nil, api.Invalidf("read configuration %s: there must be one document in it", path)
	}
	m := doc.Content[0]
	if m.Kind == yaml.ScalarNode && m.Tag == "!!null" {
		return nil, nil
	}
	if m.Kind != yaml.MappingNode {
		return nil, api.Invalidf("%s:%d: the file must be lines of key: value", path, m.Line)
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
			return nil, api.Invalidf("%s:%d: key %q is there twice", path, key.Line, key.Value)
		}
		if value.Kind != yaml.ScalarNode {
			return nil, api.Invalidf("%s:%d: %s must be a single value", path, value.Line, key.Value)
		}
		if value.Tag == "!!null" {
			continue // "key:" says nothing, as a commented line does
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
	return e.WithHint("known keys are: %s", strings.Join(known, ", "))
}

// yamlError is a mistake in the writing of a file, with its line.
func yamlError(path string, text []byte, err error) error {
	if inWords := compose.SyntaxError(path, text); inWords != nil {
		return inWords
	}
	return fmt.Errorf("%s: %w", path, err)
}

// fileKeys are the keys that a configuration file may have.
func fileKeys() []string {
	var out []string
	for _, s := range settingTable() {
		if s.name != "config" {
			out = append(out, s.key())
		}
	}
	return out
}

// keyLine writes one line of the file; numbers stay numbers.
func keyLine(key, value string) (string, error) {
	if n, err := strconv.Atoi(value); err == nil && strconv.Itoa(n) == value {
		return key + ": " + value, nil
	}
	quoted, err := yaml.Marshal(map[string]string{key: value})
	return strings.TrimRight(string(quoted), "\n"), err
}

// listOf writes settings as a person reads them.
func listOf(set map[string]string) string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(set)) {
		out = append(out, key+": "+set[key])
	}
	return strings.Join(out, ", ")
}

// updateFile sets keys in the configuration file and keeps everything else,
// comments too. Where nothing is to be changed the file is not touched.
func updateFile(path string, set map[string]string) error {
	text, err := readBounded(path, maxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("write configuration: %w", err)
	}
	updated, err := setKeys(text, set)
	if err != nil {
		return fmt.Errorf("write configuration %s: %w", path, err)
	}
	if bytes.Equal(updated, text) {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	if err := renameio.WriteFile(path, updated, 0o644); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// setKeys edits lines instead of printing a parsed document again, which
// would move a person's comments about.
func setKeys(text []byte, set map[string]string) ([]byte, error) {
	have, err := parseFile("configuration", text)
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
	after, err := parseFile("configuration", updated)
	if err != nil {
		return nil, fmt.Errorf("its form is too unusual to be edited: set %s by hand: %w", listOf(set), err)
	}
	for key, value := range set {
		if after[key].value != value {
			return nil, fmt.Errorf("its form is too unusual to be edited: set %s to %q by hand", key, value)
		}
	}
	return updated, nil
}
