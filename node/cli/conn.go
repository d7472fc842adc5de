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

// dial prepares to talk to the server that was chosen, or to the cluster below it that
// --cluster names. It connects to nothing.
func (a *app) dial() (*client.HTTP, error) {
	c, err := a.dialChosen()
	if below := a.settings["cluster"]; err == nil && below != "" {
		c = c.Below(below)
	}
	return c, err
}

// dialChosen is for --server, else the current context, else the socket on this machine.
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
		return nil, &api.Error{Kind: api.KindUnauthenticated, Message: "there is no credential for " + server,
			Hint: fmt.Sprintf("piccolo login %s --token-file F, or an API token in PICCOLO_TOKEN", server)}
	}
	return a.dialServer(server, token)
}

// dialServer prepares to talk to a master, or to another one where it does not
// answer; the token pins the cluster's CA for all of them.
func (a *app) dialServer(server, token string, others ...string) (*client.HTTP, error) {
	t, err := auth.ParseAPIToken(token)
	if err != nil {
		return nil, badAPIToken(err)
	}
	clock, err := pki.NewClock(pki.ClockOptions{Build: a.buildTime()})
	if err != nil {
		return nil, fmt.Errorf("read the clock: %w", err)
	}
	a.remote = true
	config, _, err := pki.EnrolTLS(t.Fingerprint, clock)
	if err != nil {
		return nil, err
	}
	return client.NewHTTP(client.HTTPOptions{
		Server: withPort(server), Fallbacks: others, TLS: config, Token: auth.Secret(t.Reveal()),
		FellBack: func(lost, answers string) {
			a.say("https://%s does not answer as a master; asked https://%s", lost, answers)
		},
	})
}

// withPort adds the API's port where a server has none.
func withPort(server string) string {
	u, err := url.Parse(server)
	if err != nil || u.Port() != "" {
		return strings.TrimRight(server, "/")
	}
	return "https://" + u.Host + ":" + strconv.Itoa(config.DefaultAPIPort)
}

// dialLocal prepares to talk to the daemon on this machine.
func (a *app) dialLocal() (*client.HTTP, error) {
	return client.NewHTTP(client.HTTPOptions{Socket: a.settings.options().Socket()})
}

// noDaemon says how a machine gets a daemon that has none because it belongs
// to no cluster. Other errors stay as they are.
func (a *app) noDaemon(err error) error {
	var known *api.Error
	if a.remote || !errors.As(err, &known) || !unanswered(err) || !errors.Is(setup.Member(a.nodeOptions()), datadir.ErrNotMember) {
		return err
	}
	return &api.Error{Kind: api.KindUnavailable, Message: known.Message + ": it belongs to no cluster", Err: err,
		Hint: "`piccolo init` makes a cluster, `piccolo join` enters one, `piccolo login` asks a master from here, `piccolo install` sets up boards over SSH"}
}

// unanswered reports whether nobody listens on the socket.
func unanswered(err error) bool {
	return classify(err).Kind == api.KindUnavailable && (errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist))
}

var errFound = errors.New("found")

// untilNode waits until a node of the watch stream is what match wants. A
// daemon that does not answer yet is waited for.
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

// staleFlag is of the commands that show what a master knows.
func staleFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "stale", Usage: "what the answering node knows, at once; without it, also where no majority of the masters answers"}
}

// look asks for what is shown. Without a majority of the masters it is what the
// answering one knew last: better than nothing, and said aloud.
func look[T any](a *app, c *ucli.Context, conn *client.HTTP, ask func(*client.HTTP, context.Context) (client.Answer[T], error)) (client.Answer[T], error) {
	if c.Bool("stale") {
		answer, err := ask(conn.Stale(), c.Context)
		if err == nil {
			a.markKnown(answer.AsOf, "what the answering node knew")
		}
		return answer, err
	}
	answer, err := ask(conn, c.Context)
	if err != nil && classify(err).Kind == api.KindUnavailable {
		if stale, staleErr := ask(conn.Stale(), c.Context); staleErr == nil {
			a.say("not live: %s", plain(classify(err).Message))
			a.markKnown(stale.AsOf, "what the answering node knew last; nothing can be changed now")
			return stale, nil
		}
	}
	if err == nil {
		a.markStale(answer.AsOf)
	}
	return answer, err
}

// markStale says on stderr that an answer is that of a sub.
func (a *app) markStale(asOf *time.Time) {
	if asOf != nil && asOf.IsZero() {
		a.say("not live: this node has not heard a master yet since it started")
		return
	}
	a.markKnown(asOf, "what this node knows; a master knows the whole cluster")
}

// markKnown says on stderr until when an answer was the newest.
func (a *app) markKnown(asOf *time.Time, what string) {
	switch {
	case asOf == nil:
	case asOf.IsZero():
		a.say("as of an unknown time: %s", what)
	default:
		when := ago(*asOf, a.now())
		if asOf.Sub(a.now()) > time.Second {
			when = clockBehind
		}
		a.say("as of %s (%s): %s", asOf.Local().Format(time.DateTime), when, what)
	}
}

// ask checks the arguments and lets do talk to the chosen server.
func (a *app) ask(c *ucli.Context, names []string, do func(*ucli.Context, *client.HTTP, []string) error) error {
	ofApp := len(names) > 0 && strings.HasPrefix(names[0], "APP")
	args, err := words(c, names...)
	if err != nil && ofApp && !c.Args().Present() {
		return a.nameDirectoryApp(c, err)
	} else if err != nil {
		return err
	}
	conn, err := a.dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	a.now = nodeClock(c.Context, conn, a.now)
	if err = do(c, conn, args); ofApp {
		err = explainApp(c.Context, conn, args[0], err)
	}
	return a.noDaemon(err)
}

// serverAction is an action that only asks the server; names are as in words.
func (a *app) serverAction(names []string, do func(*ucli.Context, *client.HTTP, []string) error) ucli.ActionFunc {
	return func(c *ucli.Context) error { return a.ask(c, names, do) }
}

// changeAction is an action that does one thing to what its argument names: did is the answer
// for programs, line the one for people.
func (a *app) changeAction(argument string, do func(*client.HTTP, context.Context, string) error, did, line string) ucli.ActionFunc {
	return a.serverAction([]string{argument}, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
		if err := do(conn, c.Context, arg[0]); err != nil {
			return err
		}
		return a.printLine(done{did}, line, plain(arg[0]))
	})
}

// clockPatience bounds the question for a node's clock.
const clockPatience = 2 * time.Second

// nodeClock is the clock of the node that conn reaches, by which the times that it
// tells are to be read: a board's may be anywhere. It is asked for when it is needed
// first; own goes on from there, and alone where the node does not say.
func nodeClock(ctx context.Context, conn *client.HTTP, own func() time.Time) func() time.Time {
	ahead := sync.OnceValue(func() time.Duration {
		ctx, cancel := context.WithTimeout(ctx, clockPatience)
		defer cancel()
		answer, err := conn.Stale().Status(ctx)
		if now := answer.Value.Self.Now; err == nil && !now.IsZero() {
			return now.Sub(own())
		}
		return 0
	})
	return func() time.Time { return own().Add(ahead()) }
}
