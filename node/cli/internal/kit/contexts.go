package kit

import (
	"bytes"
	"context"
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
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/topology"
)

// Contexts is the content of ~/.config/piccolo/config.yaml: the clusters that the user has logged in to.
type Contexts struct {
	// Current is the name of the active context, or empty for the local daemon.
	Current  string         `yaml:"current"`
	Contexts []SavedContext `yaml:"contexts"`
}

// SavedContext is the login to one cluster.
type SavedContext struct {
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

// Find returns the context with the given name.
func (c Contexts) Find(name string) (SavedContext, bool) {
	i := slices.IndexFunc(c.Contexts, func(s SavedContext) bool { return s.Name == name })
	if name == "" || i < 0 {
		return SavedContext{}, false
	}
	return c.Contexts[i], true
}

// TokenFor returns the token for server, preferring the current context. An unknown server also gets the current token.
// That is safe: if the server is in another cluster, CA pinning fails the handshake before the token is sent.
func (c Contexts) TokenFor(server string) string {
	server = withPort(server)
	if cur, ok := c.Find(c.Current); ok && withPort(cur.Server) == server {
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
	cur, _ := c.Find(c.Current)
	return cur.Token
}

// Put adds a context or replaces the one with the same name.
func (c *Contexts) Put(s SavedContext) {
	if i := slices.IndexFunc(c.Contexts, func(o SavedContext) bool { return o.Name == s.Name }); i >= 0 {
		c.Contexts[i] = s
		return
	}
	c.Contexts = append(c.Contexts, s)
}

// ContextsPath returns $XDG_CONFIG_HOME/piccolo/config.yaml, defaulting to ~/.config, or "" if the user has no home
// directory.
func (a *Session) ContextsPath() string {
	dir, _ := a.Env.Lookup("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) {
		home, _ := a.Env.Lookup("HOME")
		if !filepath.IsAbs(home) {
			return ""
		}
		dir = filepath.Join(home, ".config")
	}
	return filepath.Join(dir, "piccolo", "config.yaml")
}

// ConfigDir returns the directory of ContextsPath, which also has the saved recovery keys and kits, or "".
func (a *Session) ConfigDir() string {
	if a.ContextsPath() == "" {
		return ""
	}
	return filepath.Dir(a.ContextsPath())
}

// ReadContexts reads the user's saved contexts.
func (a *Session) ReadContexts() (c Contexts, err error) {
	path := a.ContextsPath()
	if path == "" {
		return c, nil
	}
	text, err := settings.ReadBounded(path, settings.MaxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return c, nil
	}
	if err != nil {
		return c, api.Invalidf("cannot read contexts: %w", err)
	}
	return ParseContexts(path, text)
}

// ParseContexts parses a contexts file. path is used in errors.
func ParseContexts(path string, text []byte) (c Contexts, err error) {
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil && !errors.Is(err, io.EOF) {
		// Do not include err: it may quote a token.
		return Contexts{}, api.Invalidf("cannot read contexts from %s: invalid format%s", path, lineOf(err)).
			WithHint("delete the file and log in again")
	}
	for _, s := range c.Contexts {
		if settings.CheckServer(s.Server) != nil || s.Name == "" {
			return Contexts{}, api.Invalidf("cannot read contexts from %s: context %q has no valid server",
				path, topology.Shorten(s.Name)).
				WithHint("delete the file and log in again")
		}
	}
	return c, nil
}

// lineOf extracts only the line number from a YAML error.
func lineOf(err error) string {
	if e, ok := errors.AsType[*yaml.LoadError](err); ok && e.Mark.Line > 0 {
		return fmt.Sprintf(" (line %d)", e.Mark.Line)
	}
	return ""
}

// WriteContexts atomically replaces the contexts file, which only the user may read.
func (a *Session) WriteContexts(c Contexts) error {
	path := a.ContextsPath()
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
	options := []renameio.Option{renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(0o600)}
	if err := renameio.WriteFile(path, text, 0o600, options...); err != nil {
		return fmt.Errorf("cannot write contexts: %w", err)
	}
	return nil
}

// ContextLine is an entry of `piccolo context ls -o json`. It must not contain the token.
type ContextLine struct {
	Name    string `json:"name"`
	Server  string `json:"server"`
	Cluster string `json:"cluster"`
	Current bool   `json:"current"`
}

// ContextCommands returns the commands below `piccolo context`.
func (a *Session) ContextCommands() []Command {
	return []Command{{
		Path:  "context",
		Usage: "switch between the clusters that you have logged in to",
		Examples: []string{"piccolo context ls", "piccolo context use farm",
			"piccolo context use local    # the daemon on this machine"},
	}, {
		Path:  "context ls",
		Usage: "list the contexts",
		Local: a.listContexts,
	}, {
		Path:     "context use",
		Args:     "NAME",
		Usage:    "set the current context",
		Examples: []string{"piccolo context use farm"},
		Local: func(c *ucli.Context) error {
			return a.changeContexts(c, "Switched to context", func(cs *Contexts, name string) { cs.Current = name })
		},
	}, {
		Path:     "context rm",
		Args:     "NAME",
		Usage:    "remove a context and its API key",
		Examples: []string{"piccolo context rm farm"},
		Local: func(c *ucli.Context) error {
			return a.changeContexts(c, "Removed context", func(cs *Contexts, name string) {
				cs.Contexts = slices.DeleteFunc(cs.Contexts, func(s SavedContext) bool { return s.Name == name })
				if cs.Current == name {
					cs.Current = ""
				}
			})
		},
	}}
}

func (a *Session) listContexts(c *ucli.Context) error {
	cs, err := a.ReadContexts()
	if err != nil {
		return err
	}
	list := []ContextLine{}
	g := &Grid{Session: a, Head: []string{"CURRENT", "NAME", "SERVER", "CLUSTER"}}
	for _, s := range cs.Contexts {
		list = append(list, ContextLine{
			Name:    s.Name,
			Server:  s.Server,
			Cluster: s.Cluster,
			Current: s.Name == cs.Current,
		})
		g.Add(map[string]string{cs.Current: "*"}[s.Name], s.Name, s.Server, s.Cluster)
	}
	return a.PrintTable(list, g, "No contexts found; commands use the local daemon. "+
		"Run `piccolo login` to add a context.")
}

func (a *Session) changeContexts(c *ucli.Context, did string, change func(*Contexts, string)) error {
	cs, err := a.ReadContexts()
	if err != nil {
		return err
	}
	name := c.Args().First()
	if name == localContext && c.Command.Name == "use" {
		name = ""
	} else if _, ok := cs.Find(name); !ok {
		return api.NotFoundf("context %q not found", topology.Shorten(name)).
			WithHint("run `piccolo context ls` to list the contexts, or `piccolo login` to add one")
	}
	change(&cs, name)
	if err := a.WriteContexts(cs); err != nil {
		return err
	}
	return a.PrintLine(op.Outcome{Done: c.Command.Name}, "%s %s.\n", did, c.Args().First())
}

// LoginCommand returns `piccolo login`.
func (a *Session) LoginCommand() Command {
	return Command{
		Path:  "login",
		Args:  "MASTER[:PORT]",
		Usage: "log in to a cluster from this machine",
		Help: "Log in with an API key or an admin token. It pins the cluster's CA, so no other server is trusted. " +
			"To get an admin token, run `piccolo token create --admin` as root on any master. " +
			"The token is verified and then saved to ~/.config/piccolo/config.yaml, readable only by you.",
		Examples: []string{
			"piccolo login 10.0.0.1 --token-file admin.token",
			"ssh pi@10.0.0.1 sudo piccolo token create --admin | " +
				"piccolo login https://10.0.0.1 --token-file - --context farm",
		},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "API key or admin `TOKEN` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the API key from `FILE`; - for standard input"},
			&ucli.StringFlag{Name: "context", Usage: "`NAME` of the context", DefaultText: "the cluster's name"},
		},
		Local: a.login,
	}
}

func (a *Session) login(c *ucli.Context) error {
	server := c.Args().First()
	if !strings.Contains(server, "://") && CheckMaster(server) == nil { // the form that `piccolo join` accepts
		bareIPv6 := strings.Count(server, ":") > 1 && !strings.HasPrefix(server, "[")
		if bareIPv6 {
			server = "[" + server + "]"
		}
		server = "https://" + server
	}
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || settings.CheckServer(server) != nil {
		return api.Invalidf("invalid server %q", topology.Shorten(server)).
			WithHint("use an address such as https://10.0.0.1:7443")
	}
	server = withPort(server)
	if c.IsSet("context") {
		name := c.String("context")
		if topology.ValidateName(name) != nil || name == localContext {
			return api.Invalidf("flag --context: invalid context name %q", topology.Shorten(name)).
				WithHint("use a-z, 0-9 and '-'")
		}
	}
	text, err := a.ReadToken(c)
	if errors.Is(err, ErrNoToken) {
		return Classify(err).
			WithHint("run `piccolo token create --admin` as root on a master " +
				"and pass the token with --token-file FILE or PICCOLO_TOKEN, " +
				"or run `piccolo install USER@MASTER` to log in over SSH")
	} else if err != nil {
		return err
	}
	token, err := auth.ParseAPIToken(text)
	if err != nil {
		return badAPIToken(err)
	}
	conn, err := a.DialServer(server, token.Reveal())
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
	return a.saveLogin(c.String("context"), SavedContext{
		Server:  server,
		Masters: OtherMasters(nodes.Value, server),
		Cluster: st.Value.Cluster.Name,
		Token:   token.Reveal(),
	})
}

// OtherMasters returns the URLs of all masters except server.
func OtherMasters(nodes []topology.Node, server string) (masters []string) {
	for _, n := range nodes {
		master := "https://" + net.JoinHostPort(n.IP, strconv.Itoa(n.APIPort))
		if n.Role == topology.RoleMaster && master != server && settings.CheckServer(master) == nil {
			masters = append(masters, master)
		}
	}
	return masters
}

// withMasters returns the context with the masters among nodes. If its server is one of the removed nodes, another
// master takes that place. Any other server stays, because it may be a name or a tunnel that leads to a master.
func (s SavedContext) withMasters(nodes, removed []topology.Node) SavedContext {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n topology.Node) bool {
		return slices.ContainsFunc(removed, func(gone topology.Node) bool { return gone.ID == n.ID })
	})
	s.Masters = OtherMasters(nodes, withPort(s.Server))
	wasRemoved := slices.ContainsFunc(removed, func(n topology.Node) bool { return isAt(n, s.Server) })
	isMasterAgain := slices.Contains(OtherMasters(nodes, ""), withPort(s.Server))
	if wasRemoved && !isMasterAgain && len(s.Masters) > 0 {
		s.Server = s.Masters[0]
		s.Masters = s.Masters[1:]
	}
	return s
}

// RenewMasters updates the masters in the context in use. removed lists nodes that have just left the cluster.
func (a *Session) RenewMasters(nodes []topology.Node, removed ...topology.Node) {
	cs, err := a.ReadContexts()
	before, ok := cs.Find(a.context)
	if err != nil || !ok {
		return
	}
	s := before.withMasters(nodes, removed)
	if s.Server == before.Server && slices.Equal(s.Masters, before.Masters) {
		return
	}
	cs.Put(s)
	if err := a.WriteContexts(cs); err != nil {
		a.Notef("Warning: the cluster's masters have changed, but context %s could not be updated: %v", s.Name, err)
	}
}

// ForgetNode updates the context in use after a master has been removed.
func (a *Session) ForgetNode(ctx context.Context, conn *client.HTTP, removed topology.Node) {
	if removed.Role != topology.RoleMaster || a.context == "" {
		return
	}
	if nodes, err := conn.Stale().Nodes(ctx); err == nil { // otherwise commands still fall back to the other masters
		a.RenewMasters(nodes.Value, removed)
	}
}

// isAt reports whether a server's URL has the address or the name of a node.
func isAt(n topology.Node, server string) bool {
	u, err := url.Parse(server)
	return err == nil && slices.Contains([]string{n.IP, n.Name, n.Name + ".local"}, u.Hostname())
}

// saveLogin saves s and makes it the current context.
func (a *Session) saveLogin(name string, s SavedContext) error {
	cs, err := a.ReadContexts()
	if err != nil {
		return err
	}
	s.Name = name
	if s.Name == "" {
		s.Name = FreeName(cs, s)
	}
	cs.Put(s)
	cs.Current = s.Name
	if err := a.WriteContexts(cs); err != nil {
		return err
	}
	return a.PrintLine(ContextLine{s.Name, s.Server, s.Cluster, true},
		"Logged in to cluster %s at %s; the current context is %s.\n", s.Cluster, s.Server, s.Name)
}

// FreeName returns the cluster's name, with a numeric suffix if a context for another cluster already uses it.
func FreeName(cs Contexts, s SavedContext) string {
	base := s.Cluster
	if topology.ValidateName(base) != nil || base == localContext {
		base = "cluster"
	}
	same := func(o SavedContext) bool {
		mine, err1 := auth.ParseAPIToken(s.Token)
		theirs, err2 := auth.ParseAPIToken(o.Token)
		return err1 == nil && err2 == nil && mine.Fingerprint == theirs.Fingerprint
	}
	name := base
	for i := 2; ; i++ {
		o, taken := cs.Find(name)
		if !taken || same(o) {
			return name
		}
		name = fmt.Sprintf("%s-%d", base, i)
	}
}

// OfCluster returns the context with the given CA fingerprint, preferring the current context.
func (c Contexts) OfCluster(fingerprint string) (SavedContext, bool) {
	current, _ := c.Find(c.Current)
	for _, s := range slices.Insert(slices.Clone(c.Contexts), 0, current) {
		if t, err := auth.ParseAPIToken(s.Token); err == nil && t.Fingerprint == fingerprint {
			return s, true
		}
	}
	return SavedContext{}, false
}
