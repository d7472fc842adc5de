package containercmd

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/lastlog"
	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// LogsCommand returns `piccolo logs`.
func (a *Commands) LogsCommand() kit.Command {
	return kit.Command{
		Path:     "logs",
		Synopsis: "[APP | [APP/]SERVICE… | CONTAINER]",
		Project:  true,
		Usage:    "show container logs",
		Help: "Shows the logs of an app or service from all nodes, merged by time, " +
			"or the logs of a single container as named by `piccolo ps`.\n" +
			"With -o json, prints one JSON object per line.",
		Examples: []string{
			"piccolo logs shop",
			"piccolo logs -f --tail 20 shop/web",
			"piccolo logs --since 10m -t shop",
			"piccolo logs --since 2026-03-01T12:00:00Z --until 2026-03-01T13:00:00Z shop",
			"piccolo logs -f db api",
			"piccolo logs --previous shop/web",
		},
		Flags: []ucli.Flag{
			&ucli.BoolFlag{Name: "follow", Aliases: []string{"f"}, Usage: "stream new lines until Ctrl-C"},
			&ucli.BoolFlag{
				Name:    "previous",
				Aliases: []string{"p"},
				Usage:   "show the last output of the containers that were replaced or removed",
			},
			&ucli.StringFlag{
				Name:        "tail",
				Aliases:     []string{"n"},
				Usage:       "show the last `N` lines of each container",
				DefaultText: "all",
			},
			&ucli.StringFlag{
				Name: "since",
				Usage: "show lines since `TIME`: relative (10m, 2h, 3d) or absolute (2026-03-01T12:00:00Z, " +
					"\"2026-03-01 12:00\")",
			},
			&ucli.StringFlag{Name: "until", Usage: "show lines before `TIME`, in the same format as --since"},
			&ucli.BoolFlag{
				Name:    "timestamps",
				Aliases: []string{"t"},
				Usage:   "show timestamps, from the clock of each node",
			},
			&ucli.StringFlag{
				Name: "node",
				Usage: "treat the argument as a container on `NODE` (name or ID); " +
					"required if several nodes have a container with that name",
			},
		},
		Local: func(c *ucli.Context) error {
			r, err := a.logRequest(c)
			if err != nil {
				return err
			}
			names := []string{"APP[/SERVICE]", "[SERVICE…]"}
			return a.Request(c, names, func(c *ucli.Context, conn *client.HTTP, arg []string) error {
				return a.logs(c, conn, arg, r)
			})
		},
	}
}

func (a *Commands) logRequest(c *ucli.Context) (r streamproto.LogRequest, err error) {
	r = streamproto.LogRequest{Follow: c.Bool("follow"), Tail: streamproto.AllLines}
	if c.Bool("previous") && r.Follow {
		return r, api.Invalidf("flags --previous and --follow cannot be combined")
	}
	if c.IsSet("node") && (c.Bool("previous") || c.NArg() != 1) {
		return r, api.Invalidf("flag --node selects a single, existing container").
			WithHint("omit it, and name an app or its services")
	}
	if text := c.String("tail"); text != "" && text != "all" {
		if r.Tail, err = strconv.Atoi(text); err != nil || r.Tail < 0 {
			return r, api.Invalidf("flag --tail: invalid number of lines %q", topology.Shorten(text)).
				WithHint("use 0 or more, or all")
		}
	}
	if r.Since, err = a.TimeFlag(c, "since"); err != nil {
		return r, err
	}
	r.Until, err = a.TimeFlag(c, "until")
	return r, err
}

func (a *Commands) logs(c *ucli.Context, conn *client.HTTP, names []string, r streamproto.LogRequest) error {
	p := &logPrinter{a: a, times: c.Bool("timestamps")}
	target := c.Args().First()
	var partly bool
	var err error
	if node := c.String("node"); node != "" {
		r.Container = target
		_, err = conn.Logs(c.Context, node, r, p.line)
	} else if len(names) != 1 || c.Bool("previous") || a.Project.Explicit {
		p.prefix = true
		partly, err = a.serviceLogs(c, conn, names, r, p)
	} else {
		app, service, _ := strings.Cut(target, "/")
		if app == "" || strings.Contains(service, "/") {
			return api.Invalidf("invalid app or service %q", topology.Shorten(target)).
				WithHint("use APP or APP/SERVICE, or a container with --node")
		}
		p.prefix = true
		partly, err = conn.AppLogs(c.Context, app, service, r, p.line)
		if kit.NotVisible(err) && service == "" {
			partly, err = a.otherLogs(c, conn, target, r, p, err)
		}
	}
	if r.Follow && c.Context.Err() != nil && (err == nil || errors.Is(err, c.Context.Err())) {
		return nil // Ctrl-C is the normal way to stop
	}
	if partly && err == nil {
		a.Notef("a sub shows only the logs of its own containers; query a master to see all logs")
	}
	return err
}

// serviceLogs prints the current or previous logs of an app, or of some of its services.
func (a *Commands) serviceLogs(
	c *ucli.Context,
	conn *client.HTTP,
	names []string,
	r streamproto.LogRequest,
	p *logPrinter,
) (partly bool, err error) {
	app, services, err := a.ServicesOf(c.Context, conn, names)
	if err != nil {
		return false, err
	}
	only := ""
	if len(services) == 1 {
		only = services[0]
	} else if known, err := conn.App(c.Context, app); err == nil { // otherwise a typo would only hide lines
		for _, s := range services {
			if known.Value.Spec.Service(s) == nil {
				return false, api.NotFoundf("app %s has no service %q", app, topology.Shorten(s))
			}
		}
	}
	show := func(l streamproto.LogLine) error {
		if len(services) > 0 && l.Service != "" && !slices.Contains(services, l.Service) {
			return nil
		}
		return p.line(l)
	}
	if !c.Bool("previous") {
		return conn.AppLogs(c.Context, app, only, r, show)
	}
	lines, err := lastlog.Read.Call(c.Context, conn, lastlog.PreviousLogQuery{App: app, Service: only})
	for _, l := range selectLines(lines, r) {
		if err := show(l); err != nil {
			return false, err
		}
	}
	return false, err
}

// selectLines applies a request's time range and its tail, which counts per container.
func selectLines(lines []streamproto.LogLine, r streamproto.LogRequest) (selected []streamproto.LogLine) {
	count := map[string]int{}
	for _, l := range slices.Backward(lines) {
		inRange := !l.Time.Before(r.Since) && (r.Until.IsZero() || l.Time.Before(r.Until))
		if key := l.Node + l.Container; l.Stream == streamproto.FromPiccolo || inRange && count[key] != r.Tail {
			count[key]++
			selected = append(selected, l)
		}
	}
	slices.Reverse(selected)
	return selected
}

// otherLogs prints the logs of the container or service with the given name, after no app was found with that name. It
// returns none if nothing matches.
func (a *Commands) otherLogs(
	c *ucli.Context,
	conn *client.HTTP,
	name string,
	r streamproto.LogRequest,
	p *logPrinter,
	none error,
) (partly bool, err error) {
	list, err := conn.Containers(c.Context, "", false)
	if err != nil {
		return false, err
	}
	found := kit.Named(list.Value, name)
	if err := kit.RequireOne(found, name); err != nil {
		return false, err
	}
	if len(found) == 1 {
		r.Container = found[0].ID
		p.prefix = false
		return conn.Logs(c.Context, found[0].Node, r, p.line)
	}
	app, service, err := a.FindService(c.Context, conn, name)
	if kit.NotFound(err) {
		return false, none
	} else if err != nil {
		return false, err
	}
	return conn.AppLogs(c.Context, app, service, r, p.line)
}

type logPrinter struct {
	a *Commands
	// times adds a timestamp to each line, and prefix adds the instance name.
	times, prefix bool
	width         int
}

func (p *logPrinter) line(l streamproto.LogLine) error {
	a := p.a
	out := p.a.Streams.Out
	if structured, err := a.PrintNext(l); structured {
		return err
	}
	if l.Stream == streamproto.FromPiccolo {
		who := strings.TrimPrefix(strings.TrimSuffix(l.Container+" on "+l.NodeName, " on "), " on ")
		text := l.Text
		if !strings.Contains(text, who+": ") && who != "" {
			text = who + ": " + text
		}
		a.Notef("piccolo: %s", display.Sanitize(text))
		return nil
	}
	text := l.Text
	if a.IsTerminal(out) {
		text = sanitizeLogLine(text)
	}
	head := ""
	if p.prefix {
		who := display.Sanitize(instanceName(l))
		p.width = max(p.width, len(who))
		head = a.Paint(hue(who), fmt.Sprintf("%-*s |", p.width, who)) + " "
	}
	if p.times {
		head += a.Paint(display.Faint, l.Time.Local().Format("2006-01-02T15:04:05.000Z07:00")) + " "
	}
	_, err := io.WriteString(out, head+text+"\n")
	return err
}

// instanceName returns a name that identifies an instance within its app.
func instanceName(l streamproto.LogLine) string {
	name := l.Container
	if l.Service != "" {
		name = l.Service
		if l.Slot > 0 {
			name += "/" + strconv.Itoa(l.Slot)
		}
	}
	return name + "@" + l.NodeName
}

// hue returns a stable color for name.
func hue(name string) display.Color {
	hues := []display.Color{"36", "33", "32", "35", "34", "96", "93", "92", "95", "94"}
	h := fnv.New32a()
	_, _ = io.WriteString(h, name)
	return hues[h.Sum32()%uint32(len(hues))]
}

var colors = lean.Regexp("\x1b\\[[0-9;]*m")

// sanitizeLogLine strips terminal control characters from a log line, but keeps color codes.
func sanitizeLogLine(s string) string {
	strip := func(s string) string {
		return strings.Map(func(r rune) rune {
			if r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Cf, r)) {
				return -1
			}
			return r
		}, s)
	}
	var out strings.Builder
	last := 0
	for _, at := range colors.Compiled().FindAllStringIndex(s, -1) {
		out.WriteString(strip(s[last:at[0]]) + s[at[0]:at[1]])
		last = at[1]
	}
	out.WriteString(strip(s[last:]))
	if last > 0 {
		out.WriteString("\x1b[0m")
	}
	return out.String()
}
