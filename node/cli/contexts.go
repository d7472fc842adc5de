package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// contexts is the content of ~/.config/piccolo/config.yaml: the clusters that the user has logged in to.
type contexts struct {
	// Current is the name of the active context, or empty for the local daemon.
	Current  string         `yaml:"current"`
	Contexts []savedContext `yaml:"contexts"`
}

type savedContext struct {
	Name   string `yaml:"name"`
	Server string `yaml:"server"`
	// Masters lists the URLs of the other masters, which are tried if Server is unavailable.
	Masters []string `yaml:"masters,omitempty"`
	// Cluster is the cluster's name at the time of login.
	Cluster string `yaml:"cluster"`
	// Token includes the fingerprint of the cluster's CA.
	Token string `yaml:"token"`
}

// localContext is the reserved context name for the local daemon.
const localContext = "local"

func (c contexts) find(name string) (savedContext, bool) {
	i := slices.IndexFunc(c.Contexts, func(s savedContext) bool { return s.Name == name })
	if name == "" || i < 0 {
		return savedContext{}, false
	}
	return c.Contexts[i], true
}

// tokenFor returns the token for server, preferring the current context. An unknown server also gets the current token.
// That is safe: if the server is in another cluster, CA pinning fails the handshake before the token is sent.
func (c contexts) tokenFor(server string) string {
	server = withPort(server)
	if cur, ok := c.find(c.Current); ok && withPort(cur.Server) == server {
		return cur.Token
	}
	for _, s := range c.Contexts {
		if withPort(s.Server) == server {
			return s.Token
		}
	}
	for _, s := range c.Contexts {
		if slices.Contains(s.Masters, server) {
			return s.Token
		}
	}
	cur, _ := c.find(c.Current)
	return cur.Token
}

// put adds a context or replaces the one with the same name.
func (c *contexts) put(s savedContext) {
	if i := slices.IndexFunc(c.Contexts, func(o savedContext) bool { return o.Name == s.Name }); i >= 0 {
		c.Contexts[i] = s
		return
	}
	c.Contexts = append(c.Contexts, s)
}

// contextsPath returns $XDG_CONFIG_HOME/piccolo/config.yaml, defaulting to ~/.config, or "" if the user has no home
// directory.
func (a *app) contextsPath() string {
	dir, _ := a.env.Lookup("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		home, _ := a.env.Lookup("HOME")
		if !filepath.IsAbs(home) {
			return ""
		}
		dir = filepath.Join(home, ".config")
	}
	return filepath.Join(dir, "piccolo", "config.yaml")
}

func (a *app) readContexts() (c contexts, err error) {
	path := a.contextsPath()
	if path == "" {
		return c, nil
	}
	text, err := readBounded(path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return c, api.Invalidf("cannot read contexts: %w", err)
	}
	return parseContexts(path, text)
}

func parseContexts(path string, text []byte) (c contexts, err error) {
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil && !errors.Is(err, io.EOF) {
		// Do not include err: it may quote a token.
		return contexts{}, api.Invalidf("cannot read contexts from %s: invalid format%s", path, lineOf(err)).
			WithHint("delete the file and log in again")
	}
	for _, s := range c.Contexts {
		if checkServer(s.Server) != nil || s.Name == "" {
			return contexts{}, api.Invalidf("cannot read contexts from %s: context %q has no valid server", path, topology.Shorten(s.Name)).WithHint("delete the file and log in again")
		}
	}
	return c, nil
}

var yamlLine = lean.Regexp(`line \d+`)

// lineOf extracts only the line number from a YAML error.
func lineOf(err error) string {
	if m := yamlLine.Compiled().FindString(err.Error()); m != "" {
		return " (" + m + ")"
	}
	return ""
}

func (a *app) writeContexts(c contexts) error {
	path := a.contextsPath()
	if path == "" {
		return api.Invalidf("cannot write contexts: HOME is not set")
	}
	text, err := yaml.Marshal(c)
	if err != nil {
		return fmt.Errorf("cannot write contexts: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("cannot write contexts: %w", err)
	}
	if err := renameio.WriteFile(path, text, 0o600, renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(0o600)); err != nil {
		return fmt.Errorf("cannot write contexts: %w", err)
	}
	return nil
}

// contextLine is an entry of `piccolo context ls -o json`. It must not contain the token.
type contextLine struct {
	Name    string `json:"name"`
	Server  string `json:"server"`
	Cluster string `json:"cluster"`
	Current bool   `json:"current"`
}

func (a *app) contextCommands() []command {
	return []command{{
		path: "context", usage: "switch between the clusters that you have logged in to",
		examples: []string{"piccolo context ls", "piccolo context use farm",
			"piccolo context use local    # the daemon on this machine"},
	}, {
		path: "context ls", usage: "list the contexts",
		local: a.listContexts,
	}, {
		path: "context use", args: "NAME", usage: "set the current context",
		examples: []string{"piccolo context use farm"},
		local: func(c *ucli.Context) error {
			return a.changeContexts(c, "Switched to context", func(cs *contexts, name string) { cs.Current = name })
		},
	}, {
		path: "context rm", args: "NAME", usage: "remove a context and its API key",
		examples: []string{"piccolo context rm farm"},
		local: func(c *ucli.Context) error {
			return a.changeContexts(c, "Removed context", func(cs *contexts, name string) {
				cs.Contexts = slices.DeleteFunc(cs.Contexts, func(s savedContext) bool { return s.Name == name })
				if cs.Current == name {
					cs.Current = ""
				}
			})
		},
	}}
}

func (a *app) listContexts(c *ucli.Context) error {
	cs, err := a.readContexts()
	if err != nil {
		return err
	}
	list, g := []contextLine{}, &grid{app: a, head: []string{"CURRENT", "NAME", "SERVER", "CLUSTER"}}
	for _, s := range cs.Contexts {
		list = append(list, contextLine{s.Name, s.Server, s.Cluster, s.Name == cs.Current})
		g.add(map[string]string{cs.Current: "*"}[s.Name], s.Name, s.Server, s.Cluster)
	}
	return a.printTable(list, g, "No contexts found; commands use the local daemon. Run `piccolo login` to add a context.")
}

func (a *app) changeContexts(c *ucli.Context, did string, change func(*contexts, string)) error {
	cs, err := a.readContexts()
	if err != nil {
		return err
	}
	name := c.Args().First()
	if name == localContext && c.Command.Name == "use" {
		name = ""
	} else if _, ok := cs.find(name); !ok {
		return api.NotFoundf("context %q not found", topology.Shorten(name)).WithHint("run `piccolo context ls` to list the contexts, or `piccolo login` to add one")
	}
	change(&cs, name)
	if err := a.writeContexts(cs); err != nil {
		return err
	}
	return a.printLine(op.Outcome{Done: c.Command.Name}, "%s %s.\n", did, c.Args().First())
}

func (a *app) loginCommand() command {
	return command{
		path: "login", args: "MASTER[:PORT]", usage: "log in to a cluster from this machine",
		help: "Log in with an API key or an admin token. It pins the cluster's CA, so no other server is trusted. " +
			"The first admin token is in admin.token in the " +
			"first master's data directory. The token is verified and then saved to ~/.config/piccolo/config.yaml, readable only by you.",
		examples: []string{"piccolo login 10.0.0.1 --token-file admin.token",
			"ssh pi@10.0.0.1 sudo cat /var/lib/piccolo/admin.token | piccolo login https://10.0.0.1 --token-file - --context farm"},
		flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "API key or admin `TOKEN` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the API key from `FILE`; - for standard input"},
			&ucli.StringFlag{Name: "context", Usage: "`NAME` of the context", DefaultText: "the cluster's name"},
		},
		local: a.login,
	}
}

func (a *app) login(c *ucli.Context) error {
	server := c.Args().First()
	if !strings.Contains(server, "://") && checkMaster(server) == nil { // the form that `piccolo join` accepts
		if master := strings.Trim(server, "[]"); strings.Count(master, ":") > 1 && !strings.HasPrefix(server, "[") {
			server = "[" + server + "]"
		}
		server = "https://" + server
	}
	if u, err := url.Parse(server); err != nil || u.Scheme != "https" || checkServer(server) != nil {
		return api.Invalidf("invalid server %q", topology.Shorten(server)).WithHint("use an address such as https://10.0.0.1:7443")
	}
	server = withPort(server)
	if name := c.String("context"); c.IsSet("context") {
		if err := topology.ValidateName(name); err != nil || name == localContext {
			return api.Invalidf("flag --context: invalid context name %q", topology.Shorten(name)).WithHint("use a-z, 0-9 and '-'")
		}
	}
	text, err := a.readToken(c)
	if errors.Is(err, errNoToken) {
		return classify(err).WithHint("pass /var/lib/piccolo/admin.token of the first master with --token-file FILE or PICCOLO_TOKEN, or run `piccolo install USER@MASTER` to log in over SSH")
	} else if err != nil {
		return err
	}
	token, err := auth.ParseAPIToken(text)
	if err != nil {
		return badAPIToken(err)
	}
	conn, err := a.dialServer(server, token.Reveal())
	if err != nil {
		return err
	}
	defer conn.Close()
	st, err := conn.Status(c.Context)
	if err != nil {
		return err
	}
	nodes, err := conn.Stale().Nodes(c.Context)
	if err != nil {
		return err
	}
	return a.saveLogin(c.String("context"), savedContext{Server: server, Masters: otherMasters(nodes.Value, server), Cluster: st.Value.Cluster.Name, Token: token.Reveal()})
}

// otherMasters returns the URLs of all masters except server.
func otherMasters(nodes []topology.Node, server string) (masters []string) {
	for _, n := range nodes {
		master := "https://" + net.JoinHostPort(n.IP, strconv.Itoa(n.APIPort))
		if n.Role == topology.RoleMaster && master != server && checkServer(master) == nil {
			masters = append(masters, master)
		}
	}
	return masters
}

// renewMasters updates the list of masters in the context in use.
func (a *app) renewMasters(nodes []topology.Node) {
	cs, err := a.readContexts()
	s, ok := cs.find(a.context)
	if err != nil || !ok {
		return
	}
	masters := otherMasters(nodes, withPort(s.Server))
	if slices.Equal(masters, s.Masters) {
		return
	}
	s.Masters = masters
	cs.put(s)
	if err := a.writeContexts(cs); err != nil {
		a.notef("Warning: the cluster's masters have changed, but context %s could not be updated: %v", s.Name, err)
	}
}

// saveLogin saves s and makes it the current context.
func (a *app) saveLogin(name string, s savedContext) error {
	cs, err := a.readContexts()
	if err != nil {
		return err
	}
	if s.Name = name; s.Name == "" {
		s.Name = freeName(cs, s)
	}
	cs.put(s)
	cs.Current = s.Name
	if err := a.writeContexts(cs); err != nil {
		return err
	}
	return a.printLine(contextLine{s.Name, s.Server, s.Cluster, true},
		"Logged in to cluster %s at %s; the current context is %s.\n", s.Cluster, s.Server, s.Name)
}

// freeName returns the cluster's name, with a numeric suffix if a context for another cluster already uses it.
func freeName(cs contexts, s savedContext) string {
	base := s.Cluster
	if topology.ValidateName(base) != nil || base == localContext {
		base = "cluster"
	}
	same := func(o savedContext) bool {
		mine, err1 := auth.ParseAPIToken(s.Token)
		theirs, err2 := auth.ParseAPIToken(o.Token)
		return err1 == nil && err2 == nil && mine.Fingerprint == theirs.Fingerprint
	}
	name := base
	for i := 2; ; i++ {
		o, taken := cs.find(name)
		if !taken || same(o) {
			return name
		}
		name = fmt.Sprintf("%s-%d", base, i)
	}
}
