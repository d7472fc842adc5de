package clustercmd

import (
	"cmp"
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
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/topology/lean"
)

// EventsCommand returns `piccolo events`.
func (a *Commands) EventsCommand() kit.Command {
	return kit.Command{
		Path:  "events",
		Args:  "[APP]",
		Usage: "show cluster events",
		Help: "A master shows the events of all nodes in chronological order, " +
			"including those recorded while a node was offline. A sub shows only its own events.\n" +
			"A ~ after a time means that the node's clock was not reliable; " +
			"the time shown is the earliest possible.\nWith -o json and --follow, prints one JSON object per line.",
		Examples: []string{
			"piccolo events",
			"piccolo events -f",
			"piccolo events shop --limit 20",
			"piccolo events --since 3h --node roof",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "stream new events until Ctrl-C"},
			&ucli.IntFlag{Name: "limit", Usage: "show the newest `N` events; 0 for the maximum (1000)", Value: 100},
			&ucli.StringFlag{
				Name: "since",
				Usage: "show events since `TIME`: relative (10m, 2h, 3d) or absolute (2026-03-01T12:00:00Z, " +
					"\"2026-03-01 12:00\")",
			},
			&ucli.StringFlag{Name: "node", Usage: "show only events of `NODE` (name or ID)"},
			&ucli.StringFlag{Name: "app", Usage: "show only events of `APP`"},
		},
		Local: func(c *ucli.Context) error {
			q := api.EventQuery{
				Limit: c.Int("limit"),
				Node:  c.String("node"),
				App:   cmp.Or(c.Args().First(), c.String("app")),
			}
			if q.Limit < 0 || q.Limit > api.MaxEvents {
				return api.Invalidf("flag --limit: %d is out of range: must be between 0 and %d",
					q.Limit, api.MaxEvents)
			}
			var err error
			if q.Since, err = a.TimeFlag(c, "since"); err != nil {
				return err
			}
			return a.Connect(c, func(conn *client.HTTP) error {
				if c.Bool("follow") {
					return a.followEvents(c, conn, q)
				}
				list, err := listEvents(c.Context, conn, &q)
				if err != nil {
					return err
				}
				a.PrintStaleNotice(list.AsOf)
				return a.Print(list.Value, func(w io.Writer) {
					for _, e := range list.Value {
						a.eventLine(w, e)
					}
				})
			})
		},
	}
}

// listEvents fetches events. It replaces a node ID in q with the node's name, because events refer to nodes by name.
func listEvents(ctx context.Context, conn *client.HTTP, q *api.EventQuery) (client.Answer[[]api.Event], error) {
	var unknown error
	if q.Node != "" {
		n, err := conn.Stale().Node(ctx, q.Node)
		unknown = err
		if err == nil {
			q.Node = n.Value.Name
		}
	}
	list, err := conn.Events(ctx, *q)
	if err == nil && len(list.Value) == 0 { // an unknown node is not an error if it has events: it was removed
		err = unknown
	}
	if err == nil && len(list.Value) == 0 && q.App != "" && !kit.HasApp(ctx, conn, q.App) {
		_, err = conn.App(ctx, q.App)
	}
	return list, err
}

func (a *Commands) eventLine(w io.Writer, e api.Event) {
	node := cmp.Or(e.Node, "cluster")
	mark := " "
	message := display.Sanitize(e.Message)
	if e.ClockUntrusted {
		mark = "~"
	}
	if e.ReceivedAt != nil {
		message += a.Paint(display.Faint, " (reported later)")
	}
	when := a.Paint(display.Faint, e.At.Local().Format(time.DateTime))
	fmt.Fprintf(w, "%s%s %-12s %-16s %s\n",
		when, mark, display.Sanitize(e.Kind), display.Sanitize(node), message)
}

// followEvents prints the matching events and then streams new ones.
func (a *Commands) followEvents(c *ucli.Context, conn *client.HTTP, q api.EventQuery) error {
	t := &eventTail{app: a, conn: conn, query: q}
	err := conn.Watch(c.Context, []string{feed.KindEvent}, "", func(ch feed.Change) error {
		return t.change(c.Context, ch)
	})
	if c.Context.Err() != nil {
		return nil // Ctrl-C is the normal way to stop
	}
	return err
}

// eventTail prints each event exactly once. A restarted stream, for example after a master restart, repeats events and
// may miss others, so eventTail also fetches the list each time.
type eventTail struct {
	app   *Commands
	conn  *client.HTTP
	query api.EventQuery
	// synced is set when the stream's initial snapshot ends. snapshot buffers its events until the list is fetched.
	synced   bool
	snapshot []api.Event
	// listed is set after the first list. shown holds the newest events that were printed or skipped, and reported
	// holds those that the stream may still repeat.
	listed   bool
	shown    []api.Event
	reported api.Remembered
}

func (t *eventTail) change(ctx context.Context, ch feed.Change) error {
	switch ch.Type {
	case feed.TypeReset:
		t.synced = false
		t.snapshot = nil
	case feed.TypeSynced:
		if !t.synced {
			t.synced = true
			return t.list(ctx)
		}
	case feed.TypePut:
		var e api.Event
		if err := json.Unmarshal(ch.Object, &e); err != nil {
			return fmt.Errorf("cannot decode event: %w", err)
		}
		if !t.synced {
			t.snapshot = append(t.snapshot, e)
			return nil
		}
		nodeMatches := t.query.Node == "" || e.Node == t.query.Node
		appMatches := t.query.App == "" || e.App() == t.query.App
		if !t.reported.Has(e) && nodeMatches && appMatches {
			t.keep(e)
			return t.app.printFollowedEvent(e)
		}
	}
	return nil
}

// list fetches the events and prints those not shown yet. The limit applies only to the first call.
func (t *eventTail) list(ctx context.Context) error {
	limit := t.query.Limit
	t.query.Limit = 0
	request := func() (client.Answer[[]api.Event], error) { return t.conn.Events(ctx, t.query) }
	var list client.Answer[[]api.Event]
	var err error
	if t.listed {
		list, err = kit.RetryUnavailable(ctx, request)
	} else {
		list, err = listEvents(ctx, t.conn, &t.query)
	}
	if err != nil {
		return err
	}
	shown := api.Remember(t.shown)
	news := slices.DeleteFunc(list.Value, shown.Has)
	t.keep(news...)
	t.reported = api.Remember(t.shown)
	t.listed = true
	for _, e := range t.snapshot { // the stream will not repeat these, so consume their entries
		t.reported.Has(e)
	}
	t.snapshot = nil
	if limit > 0 {
		news = news[max(0, len(news)-limit):]
	}
	for _, e := range news {
		if err := t.app.printFollowedEvent(e); err != nil {
			return err
		}
	}
	return nil
}

// keep records events as shown. Only the newest api.MaxEvents are needed, because no list is longer.
func (t *eventTail) keep(events ...api.Event) {
	t.shown = append(t.shown, events...)
	if len(t.shown) > 2*api.MaxEvents {
		lean.SortStableFunc(t.shown, func(a, b api.Event) int { return a.At.Compare(b.At) })
		t.shown = slices.Delete(t.shown, 0, len(t.shown)-api.MaxEvents)
	}
}

func (a *Commands) printFollowedEvent(e api.Event) error {
	structured, err := a.PrintNext(e)
	if !structured {
		a.eventLine(a.Streams.Out, e)
	}
	return err
}
