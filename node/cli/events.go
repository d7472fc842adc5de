package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/feed"
)

func (a *app) eventsCommand() *ucli.Command {
	return &ucli.Command{
		Name: "events", Usage: "show what happened in the cluster",
		Description: "On a master: what all nodes and the masters have told, also while a node was cut off, by the time at which it happened. On another node: what that node remembers itself.\n" +
			"A ~ behind a time: the node did not know the time then, and it is the earliest that it can have been.\n" +
			"With -o json and --follow, one JSON object per line.\n\n" + examples("piccolo events", "piccolo events -f", "piccolo events --limit 20", "piccolo events --since 3h --node roof"),
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "go on with what happens from now on, until Ctrl-C"},
			&ucli.IntFlag{Name: "limit", Usage: "at most the newest `N`, 0 for as many as one answer can have (1000)", Value: 100},
			&ucli.StringFlag{Name: "since", Usage: "from `TIME` on: how long ago (10m, 2h, 3d), or when (2026-03-01T12:00:00Z, \"2026-03-01 12:00\")"},
			&ucli.StringFlag{Name: "node", Usage: "only of the `NODE`, by its name or id"},
		},
		Action: func(c *ucli.Context) error {
			q := api.EventQuery{Limit: c.Int("limit"), Node: c.String("node")}
			if q.Limit < 0 || q.Limit > api.MaxEvents {
				return api.Invalidf("flag --limit: %d is out of bounds: use 0 to %d", q.Limit, api.MaxEvents)
			}
			var err error
			if q.Since, err = a.timeFlag(c, "since"); err != nil {
				return err
			}
			return a.ask(c, nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
				if c.Bool("follow") {
					return a.followEvents(c, conn, q)
				}
				list, err := listEvents(c.Context, conn, &q)
				if err != nil {
					return err
				}
				a.markStale(list.AsOf)
				return a.print(list.Value, func(w io.Writer) {
					for _, e := range list.Value {
						a.eventLine(w, e)
					}
				})
			})
		},
	}
}

// listEvents asks for what has happened. An event bears its node's name, which takes
// the place of an id in q.
func listEvents(ctx context.Context, conn *client.HTTP, q *api.EventQuery) (client.Answer[[]api.Event], error) {
	var unknown error
	if q.Node != "" {
		n, err := conn.Stale().Node(ctx, q.Node)
		if unknown = err; err == nil {
			q.Node = n.Value.Name
		}
	}
	list, err := conn.Events(ctx, *q)
	if err == nil && len(list.Value) == 0 { // of a node that was removed there may be some
		err = unknown
	}
	return list, err
}

func (a *app) eventLine(w io.Writer, e api.Event) {
	node := e.Node
	if node == "" {
		node = "cluster"
	}
	mark, message := " ", plain(e.Message)
	if e.ClockUntrusted {
		mark = "~"
	}
	if e.ReceivedAt != nil {
		message += a.paint(faint, " (told later)")
	}
	fmt.Fprintf(w, "%s%s %-12s %-16s %s\n", a.paint(faint, e.At.Local().Format(time.DateTime)), mark, plain(e.Kind), plain(node), message)
}

// followEvents prints what was asked for and then each event as it comes.
func (a *app) followEvents(c *ucli.Context, conn *client.HTTP, q api.EventQuery) error {
	t := &eventTail{app: a, conn: conn, query: q}
	err := conn.Watch(c.Context, []string{feed.KindEvent}, "", func(ch feed.Change) error { return t.change(c.Context, ch) })
	if c.Context.Err() != nil {
		return nil // Ctrl-C is how this ends
	}
	return err
}

// eventTail prints each event once. A stream that starts over, as after the master's
// restart, tells much again and may lack what happened meanwhile: the list has that.
type eventTail struct {
	app   *app
	conn  *client.HTTP
	query api.EventQuery
	// synced: the stream's snapshot has ended; until the list is there, it is in snapshot.
	synced   bool
	snapshot []api.Event
	// listed: the first list is printed. shown are the newest events that were printed
	// or were there before; told are those of them that the stream may tell again.
	listed bool
	shown  []api.Event
	told   api.Remembered
}

func (t *eventTail) change(ctx context.Context, ch feed.Change) error {
	switch ch.Type {
	case feed.TypeReset:
		t.synced, t.snapshot = false, nil
	case feed.TypeSynced:
		if !t.synced {
			t.synced = true
			return t.list(ctx)
		}
	case feed.TypePut:
		var e api.Event
		if err := json.Unmarshal(ch.Object, &e); err != nil {
			return fmt.Errorf("read event: %w", err)
		}
		if !t.synced {
			t.snapshot = append(t.snapshot, e)
		} else if !t.told.Has(e) && (t.query.Node == "" || e.Node == t.query.Node) {
			t.keep(e)
			return t.app.followed(e)
		}
	}
	return nil
}

// list prints what there is and was not shown: at first the newest, up to the limit.
func (t *eventTail) list(ctx context.Context) error {
	limit := t.query.Limit
	t.query.Limit = 0
	ask := func() (client.Answer[[]api.Event], error) { return t.conn.Events(ctx, t.query) }
	var list client.Answer[[]api.Event]
	var err error
	if t.listed {
		list, err = untilAnswered(ctx, ask)
	} else {
		list, err = listEvents(ctx, t.conn, &t.query)
	}
	if err != nil {
		return err
	}
	shown := api.Remember(t.shown)
	news := slices.DeleteFunc(list.Value, shown.Has)
	t.keep(news...)
	t.told, t.listed = api.Remember(t.shown), true
	for _, e := range t.snapshot { // what the stream has told already, it does not tell again
		t.told.Has(e)
	}
	t.snapshot = nil
	if limit > 0 {
		news = news[max(0, len(news)-limit):]
	}
	for _, e := range news {
		if err := t.app.followed(e); err != nil {
			return err
		}
	}
	return nil
}

// keep remembers events. No list has more than api.MaxEvents, the newest.
func (t *eventTail) keep(events ...api.Event) {
	t.shown = append(t.shown, events...)
	if len(t.shown) > 2*api.MaxEvents {
		slices.SortStableFunc(t.shown, func(a, b api.Event) int { return a.At.Compare(b.At) })
		t.shown = slices.Delete(t.shown, 0, len(t.shown)-api.MaxEvents)
	}
}

// followed writes one event of an endless answer.
func (a *app) followed(e api.Event) error {
	program, err := a.printNext(e)
	if !program {
		a.eventLine(a.streams.Out, e)
	}
	return err
}
