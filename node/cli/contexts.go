package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/topology"
)

// contexts is ~/.config/piccolo/config.yaml: the clusters that this user has
// logged in to.
type contexts struct {
	// Current is the name of the one that commands talk to; empty for the
	// daemon on this machine.
	Current  string         `yaml:"current"`
	Contexts []savedContext `yaml:"contexts"`
}

type savedContext struct {
	Name   string `yaml:"name"`
	Server string `yaml:"server"`
	// Masters are the URLs of the cluster's other masters, which are asked where
	// Server does not answer.
	Masters []string `yaml:"masters,omitempty"`
	// Cluster as the master called it at the login.
	Cluster string `yaml:"cluster"`
	// Token carries the fingerprint of the cluster's CA.
	Token string `yaml:"token"`
}

// localContext is the name that stands for the daemon on this machine.
const localContext = "local"

func (c contexts) find(name string) (savedContext, bool) {
	i := slices.IndexFunc(c.Contexts, func(s savedContext) bool { return s.Name == name })
	if name == "" || i < 0 {
		return savedContext{}, false
	}
	return c.Contexts[i], true
}

// tokenFor returns the credential for a server, the current context's first. A
// server that no context knows may be of the current one's cluster: if it is not,
// the CA that the token pins ends the connection before the token is sent.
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

// put adds a context, or replaces the one of that name.
func (c *contexts) put(s savedContext) {
	if i := slices.IndexFunc(c.Contexts, func(o savedContext) bool { return o.Name == s.Name }); i >= 0 {
		c.Contexts[i] = s
		return
	}
	c.Contexts = append(c.Contexts, s)
}

// contextsPath is $XDG_CONFIG_HOME/piccolo/config.yaml, ~/.config where that
// is not set; empty for a user without a home.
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
		return c, api.Invalidf("read contexts: %w", err)
	}
	return parseContexts(path, text)
}

func parseContexts(path string, text []byte) (c contexts, err error) {
	d := yaml.NewDecoder(strings.NewReader(string(text)))
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil && !errors.Is(err, io.EOF) {
		// yaml's message may quote a value, and one of them is a secret.
		return contexts{}, api.Invalidf("read contexts %s: it is not as `piccolo login` writes it%s", path, lineOf(err)).
			WithHint("delete it and log in again")
	}
	for _, s := range c.Contexts {
		if checkServer(s.Server) != nil || s.Server == "" || s.Name == "" {
			return contexts{}, api.Invalidf("read contexts %s: context %q has no valid server", path, topology.Shorten(s.Name)).WithHint("delete it and log in again")
		}
	}
	return c, nil
}

var yamlLine = regexp.MustCompile(`line \d+`)

// lineOf takes only the line number out of a message of yaml.
func lineOf(err error) string {
	if m := yamlLine.FindString(err.Error()); m != "" {
		return " (" + m + ")"
	}
	return ""
}

func (a *app) writeContexts(c contexts) error {
	path := a.contextsPath()
	if path == "" {
		return api.Invalidf("write contexts: HOME is not set")
	}
	text, err := yaml.Marshal(c)
	if err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	if err := renameio.WriteFile(path, text, 0o600, renameio.WithTempDir(filepath.Dir(path)), renameio.WithStaticPermissions(0o600)); err != nil {
		return fmt.Errorf("write contexts: %w", err)
	}
	return nil
}

// contextLine is the shape of `piccolo context ls -o json`: no secret.
type contextLine struct {
	Name    string `json:"name"`
	Server  string `json:"server"`
	Cluster string `json:"cluster"`
	Current bool   `json:"current"`
}

func (a *app) contextCommand() *ucli.Command {
	return &ucli.Command{
		Name: "context", Usage: "choose between the clusters that you have logged in to",
		Description: examples("piccolo context ls", "piccolo context use farm", "piccolo context use local    # the daemon on this machine"),
		Subcommands: []*ucli.Command{
			{Name: "ls", Aliases: []string{"list"}, Usage: "list the contexts", Description: examples("piccolo context ls"), Action: noArguments(a.listContexts)},
			{Name: "use", Usage: "talk to this one from now on", ArgsUsage: "NAME", Description: examples("piccolo context use farm"),
				Action: func(c *ucli.Context) error {
					return a.changeContexts(c, "uses context", func(cs *contexts, name string) { cs.Current = name })
				}},
			{Name: "rm", Aliases: []string{"remove"}, Usage: "forget one and its credential", ArgsUsage: "NAME", Description: examples("piccolo context rm farm"),
				Action: func(c *ucli.Context) error {
					return a.changeContexts(c, "has forgotten context", func(cs *contexts, name string) {
						cs.Contexts = slices.DeleteFunc(cs.Contexts, func(s savedContext) bool { return s.Name == name })
						if cs.Current == name {
							cs.Current = ""
						}
					})
				}},
		},
	}
}

func (a *app) listContexts(c *ucli.Context) error {
	cs, err := a.readContexts()
	if err != nil {
		return err
	}
	list := []contextLine{}
	for _, s := range cs.Contexts {
		list = append(list, contextLine{s.Name, s.Server, s.Cluster, s.Name == cs.Current})
	}
	g := &grid{app: a, head: []string{"CURRENT", "NAME", "SERVER", "CLUSTER"}}
	for _, l := range list {
		mark := ""
		if l.Current {
			mark = "*"
		}
		g.add(mark, l.Name, l.Server, l.Cluster)
	}
	return a.printTable(list, g, "There is no context: commands go to this machine. `piccolo login` makes one.")
}

func (a *app) changeContexts(c *ucli.Context, did string, change func(*contexts, string)) error {
	arg, err := words(c, "NAME")
	if err != nil {
		return err
	}
	cs, err := a.readContexts()
	if err != nil {
		return err
	}
	name := arg[0]
	if name == localContext && c.Command.Name == "use" {
		name = ""
	} else if _, ok := cs.find(name); !ok {
		return api.NotFoundf("there is no context %q", topology.Shorten(name)).WithHint("`piccolo context ls` lists them, `piccolo login` makes one")
	}
	change(&cs, name)
	if err := a.writeContexts(cs); err != nil {
		return err
	}
	return a.printLine(done{c.Command.Name}, "piccolo %s %s.\n", did, arg[0])
}

func (a *app) loginCommand() *ucli.Command {
	return &ucli.Command{
		Name: "login", Usage: "talk to a cluster from this machine", ArgsUsage: "MASTER[:PORT]",
		Description: "The API token pins the cluster's CA: no other server is ever believed. The first one is in admin.token in the first master's data directory. " +
			"The credential is tried, then written to ~/.config/piccolo/config.yaml for you alone.\n\n" +
			examples("piccolo login 10.0.0.1 --token-file admin.token", "ssh root@10.0.0.1 cat /var/lib/piccolo/admin.token | piccolo login https://10.0.0.1 --token-file - --context farm"),
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "token", Usage: "API `TOKEN` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "`FILE` with the API token; - is standard input"},
			&ucli.StringFlag{Name: "context", Usage: "`NAME` of the context", DefaultText: "the cluster's name"},
		},
		Action: a.login,
	}
}

func (a *app) login(c *ucli.Context) error {
	arg, err := words(c, "MASTER[:PORT]")
	if err != nil {
		return err
	}
	server := arg[0]
	if !strings.Contains(server, "://") && checkMaster(server) == nil { // as `piccolo join` takes it
		if master := strings.Trim(server, "[]"); strings.Count(master, ":") > 1 && !strings.HasPrefix(server, "[") {
			server = "[" + server + "]"
		}
		server = "https://" + server
	}
	if u, err := url.Parse(server); err != nil || u.Scheme != "https" || checkServer(server) != nil {
		return api.Invalidf("%q is not a server", topology.Shorten(server)).WithHint("write it as https://10.0.0.1:7443")
	}
	server = withPort(server)
	if name := c.String("context"); c.IsSet("context") {
		if err := topology.ValidateName(name); err != nil || name == localContext {
			return api.Invalidf("flag --context: %q cannot be the name of a context", topology.Shorten(name)).WithHint("use a-z, 0-9 and '-'")
		}
	}
	text, err := a.readToken(c)
	if err != nil {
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

// otherMasters are the URLs of the masters among nodes, but for server.
func otherMasters(nodes []topology.Node, server string) (masters []string) {
	for _, n := range nodes {
		master := "https://" + net.JoinHostPort(n.IP, strconv.Itoa(n.APIPort))
		if n.Role == topology.RoleMaster && master != server && checkServer(master) == nil {
			masters = append(masters, master)
		}
	}
	return masters
}

// renewMasters keeps in the context that is used which masters there are now.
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
		a.say("Warning: the cluster's masters have changed, and context %s does not know it: %v", s.Name, err)
	}
}

// saveLogin makes a context and the current one of it.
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
		"Logged in to cluster %s at %s; context %s is the current one.\n", plain(s.Cluster), s.Server, s.Name)
}

// freeName is the cluster's name, with a number where another cluster's
// context has it already.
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
