package cli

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

	"github.com/cenkalti/backoff/v5"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// dial returns a client for the selected server, or for its child cluster if --cluster is set. It does not connect.
func (a *app) dial() (*client.HTTP, error) {
	c, err := a.dialChosen()
	if below := a.settings["cluster"]; err == nil && below != "" {
		c = c.Below(below)
	}
	return c, err
}

// dialChosen returns a client for --server, the current context or the local socket, in that order of precedence.
func (a *app) dialChosen() (*client.HTTP, error) {
	server := a.settings["server"]
	if path, ok := strings.CutPrefix(server, "unix://"); ok {
		return client.NewHTTP(client.HTTPOptions{Socket: path})
	}
	contexts, err := a.readContexts()
	if err != nil {
		return nil, err
	}
	if server == "" {
		if cur, ok := contexts.find(contexts.Current); ok {
			a.context = cur.Name
			return a.dialServer(cur.Server, cur.Token, cur.Masters...)
		}
		return a.dialLocal()
	}
	token, _ := a.env.Lookup("PICCOLO_TOKEN")
	if token == "" {
		token = contexts.tokenFor(server)
	}
	if token == "" {
		return nil, &api.Error{Kind: api.KindUnauthenticated, Message: "not logged in to " + server,
			Hint: fmt.Sprintf("run `piccolo login %s --token-file FILE`, or set PICCOLO_TOKEN to an API key", server)}
	}
	return a.dialServer(server, token)
}

// dialServer returns a client for server that falls back to the other masters. The token pins the cluster's CA for all
// of them.
func (a *app) dialServer(server, token string, others ...string) (*client.HTTP, error) {
	t, err := auth.ParseAPIToken(token)
	if err != nil {
		return nil, badAPIToken(err)
	}
	clock, err := pki.NewClock(pki.ClockOptions{Build: a.buildTime()})
	if err != nil {
		return nil, fmt.Errorf("cannot read the clock: %w", err)
	}
	a.remote = true
	config, _, err := pki.EnrolTLS(t.Fingerprint, clock)
	if err != nil {
		return nil, err
	}
	return client.NewHTTP(client.HTTPOptions{
		Server: withPort(server), Fallbacks: others, TLS: config, Token: auth.Secret(t.Reveal()),
		FellBack: func(lost, answers string) {
			a.notef("master https://%s is unavailable; using https://%s", lost, answers)
		},
	})
}

// withPort adds the default API port to server if it has no port.
func withPort(server string) string {
	u, err := url.Parse(server)
	if err != nil || u.Port() != "" {
		return strings.TrimRight(server, "/")
	}
	return "https://" + u.Host + ":" + strconv.Itoa(config.DefaultAPIPort)
}

func (a *app) dialLocal() (*client.HTTP, error) {
	return client.NewHTTP(client.HTTPOptions{Socket: a.settings.options().Socket()})
}

// noDaemon adds a hint to err if no daemon is running because this machine is not in a cluster. It returns other errors
// unchanged.
func (a *app) noDaemon(err error) error {
	var known *api.Error
	if a.remote || !errors.As(err, &known) || !notListening(err) || !errors.Is(setup.Member(a.nodeOptions()), datadir.ErrNotMember) {
		return err
	}
	if err := a.storageAbsent(); err != nil {
		return err
	}
	return &api.Error{Kind: api.KindUnavailable, Message: known.Message + ": this machine is not in a cluster", Err: err,
		Hint: "run `piccolo init` to create a cluster, `piccolo join` to join one, `piccolo login` to manage one remotely, or `piccolo install` to set up boards over SSH"}
}

// notListening reports whether err means that nothing is listening on the socket.
func notListening(err error) bool {
	return classify(err).Kind == api.KindUnavailable && (errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist))
}

var errFound = errors.New("found")

// untilNode watches the nodes until one satisfies match. It retries while the daemon is unavailable.
func untilNode(ctx context.Context, c *client.HTTP, match func(topology.Node) bool) error {
	wait := &backoff.ExponentialBackOff{InitialInterval: 20 * time.Millisecond, Multiplier: 1.5, MaxInterval: 500 * time.Millisecond}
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
		if classify(err).Kind != api.KindUnavailable {
			err = backoff.Permanent(err)
		}
		return struct{}{}, err
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0))
	return err
}

// staleFlag is shared by the commands that read cluster state.
func staleFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "stale", Usage: "return the queried node's cached state immediately (the fallback when the masters have no quorum)"}
}

// readState runs a read request. If the masters have no quorum, it falls back to the queried node's cached state and prints
// a notice.
func readState[T any](a *app, c *ucli.Context, conn *client.HTTP, request func(*client.HTTP, context.Context) (client.Answer[T], error)) (client.Answer[T], error) {
	if c.Bool("stale") {
		answer, err := request(conn.Stale(), c.Context)
		if err == nil {
			a.printAsOf(answer.AsOf, "cached state of the queried node")
		}
		return answer, err
	}
	answer, err := request(conn, c.Context)
	if err != nil && classify(err).Kind == api.KindUnavailable {
		if stale, staleErr := request(conn.Stale(), c.Context); staleErr == nil {
			a.notef("not live: %s", sanitize(classify(err).Message))
			a.printAsOf(stale.AsOf, "last known state of the queried node; changes are not possible now")
			return stale, nil
		}
	}
	if err == nil {
		a.printStaleNotice(answer.AsOf)
	}
	return answer, err
}

// printStaleNotice prints a notice to stderr if a response came from a sub.
func (a *app) printStaleNotice(asOf *time.Time) {
	if asOf != nil && asOf.IsZero() {
		a.notef("not live: this node has not reached a master since it started")
		return
	}
	a.printAsOf(asOf, "this node's local view; query a master to see the whole cluster")
}

// printAsOf prints to stderr the time at which a response was last up to date.
func (a *app) printAsOf(asOf *time.Time, what string) {
	switch {
	case asOf == nil:
	case asOf.IsZero():
		a.notef("as of an unknown time: %s", what)
	default:
		when := ago(*asOf, a.now())
		if asOf.Sub(a.now()) > time.Second {
			when = clockBehind
		}
		a.notef("as of %s (%s): %s", asOf.Local().Format(time.DateTime), when, what)
	}
}

// connect calls do with a client for the selected server.
func (a *app) connect(c *ucli.Context, do func(*client.HTTP) error) error {
	conn, err := a.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	a.now = nodeClock(c.Context, conn, a.now)
	return a.noDaemon(do(conn))
}

// request validates the arguments against names (see positionals) and then connects. If the first argument is an app, it adds
// hints to errors about it. In a project, that argument may be omitted, and do then gets no arguments.
func (a *app) request(c *ucli.Context, names []string, do serverFunc) error {
	ofApp := len(names) > 0 && strings.HasPrefix(names[0], "APP")
	if ofApp && !c.Args().Present() && a.project.App != "" {
		names, ofApp = nil, false
	}
	args, err := positionals(c, names...)
	if err != nil && ofApp && !c.Args().Present() {
		return a.nameDirectoryApp(c, err)
	} else if err != nil {
		return err
	}
	return a.connect(c, func(conn *client.HTTP) error {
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
		answer, err := conn.Stale().Status(ctx)
		if now := answer.Value.Self.Now; err == nil && !now.IsZero() {
			return now.Sub(own())
		}
		return 0
	})
	return func() time.Time { return own().Add(ahead()) }
}
