package kit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cenkalti/backoff/v7"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// Dial returns a client for the selected server, or for its child cluster if --cluster is set. It does not connect.
func (a *Session) Dial() (*client.HTTP, error) {
	c, err := a.dialChosen()
	if below := a.Settings["cluster"]; err == nil && below != "" {
		c = c.Below(below)
		a.Dialed.Cluster = below
	}
	return c, err
}

// Target lets another process reach the cluster that a command has dialed. It may contain a token.
type Target struct {
	Socket  string   `json:"socket,omitempty"`
	Server  string   `json:"server,omitempty"`
	Token   string   `json:"token,omitempty"`
	Masters []string `json:"masters,omitempty"`
	// Cluster is the child cluster, if one was selected.
	Cluster string `json:"cluster,omitempty"`
}

// DialTarget returns a client for a Target. It does not connect.
func (a *Session) DialTarget(t Target) (c *client.HTTP, err error) {
	if t.Socket != "" {
		c, err = client.NewHTTP(client.HTTPOptions{Socket: t.Socket, Waiting: a.waiting.begin})
	} else {
		unchanged := *a // DialServer sets Remote
		c, err = unchanged.DialServer(t.Server, t.Token, t.Masters...)
	}
	if err == nil && t.Cluster != "" {
		c = c.Below(t.Cluster)
	}
	return c, err
}

// dialChosen returns a client for --server, the current context or the local socket, in that order of precedence.
func (a *Session) dialChosen() (*client.HTTP, error) {
	server := a.Settings["server"]
	if path, ok := strings.CutPrefix(server, "unix://"); ok {
		a.Dialed = Target{Socket: path}
		return a.DialTarget(a.Dialed)
	}
	contexts, err := a.ReadContexts()
	if err != nil {
		return nil, err
	}
	if server == "" {
		if cur, ok := contexts.Find(contexts.Current); ok {
			a.context = cur.Name
			a.Dialed = Target{Server: cur.Server, Token: cur.Token, Masters: cur.Masters}
			return a.DialServer(cur.Server, cur.Token, cur.Masters...)
		}
		a.Dialed = Target{Socket: a.Settings.Options().Socket()}
		return a.DialLocal()
	}
	token, _ := a.Env.Lookup("PICCOLO_TOKEN")
	if token == "" {
		token = contexts.TokenFor(server)
	}
	if token == "" {
		return nil, &api.Error{Kind: api.KindUnauthenticated, Message: "not logged in to " + server,
			Hint: fmt.Sprintf("run `piccolo login %s --token-file FILE`, or set PICCOLO_TOKEN to an API key", server)}
	}
	a.Dialed = Target{Server: server, Token: token}
	return a.DialServer(server, token)
}

// DialServer returns a client for server that falls back to the other masters. The token pins the cluster's CA for all
// of them.
func (a *Session) DialServer(server, token string, others ...string) (*client.HTTP, error) {
	t, err := auth.ParseAPIToken(token)
	if err != nil {
		return nil, badAPIToken(err)
	}
	clock, err := pki.NewClock(pki.ClockOptions{Build: a.buildTime()})
	if err != nil {
		return nil, fmt.Errorf("cannot read the clock: %w", err)
	}
	a.Remote = true
	a.pinned = t.Fingerprint
	config, _, err := pki.EnrolTLS(t.Fingerprint, clock)
	if err != nil {
		return nil, err
	}
	return client.NewHTTP(client.HTTPOptions{
		Server: withPort(server), Fallbacks: others, TLS: config, Token: auth.Secret(t.Reveal()),
		Waiting: a.waiting.begin,
		FellBack: func(lost, answers string) {
			a.Notef("master https://%s is unavailable; using https://%s", lost, answers)
		},
	})
}

// Reaches reports whether the dialed server may be trusted to be of the cluster with the given CA fingerprint. This
// machine's daemon is trusted. A child cluster is not, because the client does not verify its certificate.
func (a *Session) Reaches(fingerprint string) bool {
	if a.Settings["cluster"] != "" {
		return false
	}
	return !a.Remote || a.pinned == fingerprint
}

// withPort adds the default API port to server if it has no port.
func withPort(server string) string {
	u, err := url.Parse(server)
	if err != nil || u.Port() != "" {
		return strings.TrimRight(server, "/")
	}
	return "https://" + u.Host + ":" + strconv.Itoa(config.DefaultAPIPort)
}

// DialLocal returns a client for the socket of this machine's daemon.
func (a *Session) DialLocal() (*client.HTTP, error) {
	return client.NewHTTP(client.HTTPOptions{Socket: a.Settings.Options().Socket(), Waiting: a.waiting.begin})
}

// NoDaemon adds a hint to err if no daemon is running because this machine is not in a cluster. It returns other errors
// unchanged.
func (a *Session) NoDaemon(err error) error {
	var known *api.Error
	if a.Remote || !errors.As(err, &known) || !NotListening(err) {
		return err
	}
	if !errors.Is(setup.Member(a.NodeOptions()), datadir.ErrNotMember) {
		return err
	}
	if err := a.StorageAbsent(); err != nil {
		return err
	}
	return &api.Error{
		Kind:    api.KindUnavailable,
		Message: known.Message + ": this machine is not in a cluster",
		Err:     err,
		Hint: "run `piccolo init` to create a cluster, `piccolo join` to join one, " +
			"`piccolo login` to manage one remotely, or `piccolo install` to set up boards over SSH",
	}
}

// NotListening reports whether err means that nothing is listening on the socket.
func NotListening(err error) bool {
	return Classify(err).Kind == api.KindUnavailable &&
		(errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist))
}

var errFound = errors.New("found")

// UntilNode watches the nodes until one satisfies match. It retries while the daemon is unavailable.
func UntilNode(ctx context.Context, c *client.HTTP, match func(topology.Node) bool) error {
	wait := &backoff.ExponentialBackOff{
		InitialInterval: 20 * time.Millisecond,
		Multiplier:      1.5,
		MaxInterval:     500 * time.Millisecond,
	}
	_, err := backoff.Retry(ctx, func() (struct{}, error) {
		err := c.Watch(ctx, []string{feed.KindNode}, "", func(ch feed.Change) error {
			var n topology.Node
			if ch.Type == feed.TypePut && json.Unmarshal(ch.Object, &n) == nil && match(n) {
				return errFound
			}
			return nil
		})
		if errors.Is(err, errFound) {
			return struct{}{}, nil
		}
		if Classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0))
	return backoff.LastError(err)
}

// StaleFlag is shared by the commands that read cluster state.
func StaleFlag() ucli.Flag {
	return &ucli.BoolFlag{
		Name:  "stale",
		Usage: "return the queried node's cached state immediately (the fallback when the masters have no quorum)",
	}
}

// ReadState runs a read request. If the masters have no quorum, it falls back to the queried node's cached state and
// prints a notice.
func ReadState[T any](
	a *Session,
	c *ucli.Context,
	conn *client.HTTP,
	request func(*client.HTTP, context.Context) (client.Answer[T], error),
) (client.Answer[T], error) {
	if c.Bool("stale") {
		answer, err := request(conn.Stale(), c.Context)
		if err == nil {
			a.printAsOf(answer.AsOf, "cached state of the queried node")
		}
		return answer, err
	}
	answer, err := request(conn, c.Context)
	if err != nil && Classify(err).Kind == api.KindUnavailable {
		if stale, staleErr := request(conn.Stale(), c.Context); staleErr == nil {
			a.Notef("not live: %s", display.Sanitize(Classify(err).Message))
			a.printAsOf(stale.AsOf, "last known state of the queried node; changes are not possible now")
			return stale, nil
		}
	}
	if err == nil {
		a.PrintStaleNotice(answer.AsOf)
	}
	return answer, err
}

// PrintStaleNotice prints a notice to stderr if a response came from a sub.
func (a *Session) PrintStaleNotice(asOf *time.Time) {
	if asOf != nil && asOf.IsZero() {
		a.Notef("not live: this node has not reached a master since it started")
		return
	}
	a.printAsOf(asOf, "this node's local view; query a master to see the whole cluster")
}

// printAsOf prints to stderr the time at which a response was last up to date.
func (a *Session) printAsOf(asOf *time.Time, what string) {
	switch {
	case asOf == nil:
	case asOf.IsZero():
		a.Notef("as of an unknown time: %s", what)
	default:
		when := display.Ago(*asOf, a.Now())
		if asOf.Sub(a.Now()) > time.Second {
			when = display.ClockBehind
		}
		a.Notef("as of %s (%s): %s", asOf.Local().Format(time.DateTime), when, what)
	}
}

// Connect calls do with a client for the selected server.
func (a *Session) Connect(c *ucli.Context, do func(*client.HTTP) error) error {
	conn, err := a.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	a.Now = nodeClock(c.Context, conn, a.Now)
	return a.NoDaemon(do(conn))
}

// Request validates the arguments against names (see Positionals) and then connects. If the first argument is an app,
// it adds hints to errors about it. In a project, that argument may be omitted, and do then gets no arguments.
func (a *Session) Request(c *ucli.Context, names []string, do ServerFunc) error {
	ofApp := len(names) > 0 && strings.HasPrefix(names[0], "APP")
	if ofApp && !c.Args().Present() && a.Project.App != "" {
		names = nil
		ofApp = false
	}
	args, err := Positionals(c, names...)
	if err != nil && ofApp && !c.Args().Present() {
		return a.nameDirectoryApp(c, err)
	} else if err != nil {
		return err
	}
	return a.Connect(c, func(conn *client.HTTP) error {
		if ofApp {
			return explainApp(c.Context, conn, args[0], do(c, conn, args))
		}
		return do(c, conn, args)
	})
}

const clockTimeout = 2 * time.Second

// nodeClock returns the clock of the node behind conn. A node's clock may be far off, so its timestamps must be
// compared with that clock. The offset from own is fetched on first use, and is zero if the request fails.
func nodeClock(ctx context.Context, conn *client.HTTP, own func() time.Time) func() time.Time {
	ahead := sync.OnceValue(func() time.Duration {
		ctx, cancel := context.WithTimeout(ctx, clockTimeout)
		defer cancel()
		if now := nodeTime(ctx, conn); !now.IsZero() {
			return now.Sub(own())
		}
		return 0
	})
	return func() time.Time {
		offset := ahead() // first, because the request may take long
		return own().Add(offset)
	}
}

// nodeTime returns the time of the node behind conn, or the zero time if it does not answer.
func nodeTime(ctx context.Context, conn *client.HTTP) time.Time {
	if version, err := api.GetVersion.Call(ctx, conn, op.None{}); err == nil && !version.Now.IsZero() {
		return version.Now
	}
	// A node of format 5 has the time only in its status, which takes much longer.
	status, _ := conn.Stale().Status(ctx)
	return status.Value.Self.Now
}

// unavailableTimeout is how long to retry an unavailable master. It is long enough for the other masters to reboot.
const unavailableTimeout = 5 * time.Minute

// RetryUnavailable retries request while the master is unavailable, for example after a restart.
func RetryUnavailable[T any](ctx context.Context, request func() (T, error)) (T, error) {
	wait := &backoff.ExponentialBackOff{
		InitialInterval: 100 * time.Millisecond,
		Multiplier:      2,
		MaxInterval:     5 * time.Second,
	}
	answer, err := backoff.Retry(ctx, func() (T, error) {
		answer, err := request()
		if err != nil && Classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return answer, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(unavailableTimeout))
	return answer, backoff.LastError(err)
}

// Modes that a node reports: connected to a master, not connected, and removed from its cluster.
const (
	ModeOnline  = "Online"
	ModeOffline = "Offline"
	ModeRemoved = "Removed"
)
