package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/topology"
)

// The commands init and join, and what they have in common: the flags that
// describe this machine, and bringing its daemon up.

const (
	// readyTimeout is the requirement's own limit for a join.
	readyTimeout = 30 * time.Second
	// notReadyPatience is how long a reason for NotReady may stand before the
	// command ends with it.
	notReadyPatience = 5 * time.Second
	// startTimeout bounds what systemd does; it has TimeoutStartSec=90s.
	startTimeout = 100 * time.Second
)

func machineFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{Name: "name", Usage: "`NAME` of this node", DefaultText: "the host name"},
		&ucli.StringFlag{Name: "advertise", Usage: "`IP[:PORT]` at which other nodes reach this one", DefaultText: "found out"},
		&ucli.StringFlag{Name: "site", Usage: "`SITE` where this node stands, such as farm: its label site"},
		&ucli.StringSliceFlag{Name: "label", Usage: "`KEY=VALUE` of this node; may be repeated"},
		&ucli.BoolFlag{Name: "foreground", Usage: "run the daemon in this terminal instead of under systemd"},
	}
}

// described is what the machine flags say.
type described struct {
	name      string
	advertise netip.AddrPort
	labels    map[string]string
}

// describe reads and checks the machine flags. An advertised port is this
// node's API port from now on.
func (a *app) describe(c *ucli.Context) (d described, err error) {
	d.name = c.String("name")
	if c.IsSet("name") {
		if err := topology.ValidateName(d.name); err != nil {
			return d, api.Invalidf("flag --name: %w", err)
		}
	}
	labels := c.StringSlice("label")
	if c.IsSet("site") {
		labels = append(labels, topology.SiteLabel+"="+c.String("site"))
	}
	if d.labels, _, err = parseLabels(labels, false); err != nil {
		return d, err
	}
	if d.advertise, err = parseAdvertise(c.String("advertise")); err != nil {
		return d, err
	}
	if p := d.advertise.Port(); p != 0 {
		a.settings["api-port"] = fmt.Sprint(p)
	}
	return d, nil
}

func parseAdvertise(s string) (netip.AddrPort, error) {
	if s == "" {
		return netip.AddrPort{}, nil
	}
	ap, err := netip.ParseAddrPort(s)
	if err != nil || ap.Port() == 0 {
		addr, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(s, "["), "]"))
		if err != nil {
			return ap, api.Invalidf("flag --advertise: %q is not IP or IP:PORT", topology.Shorten(s)).WithHint("names are not taken here, for example: --advertise 10.0.0.1")
		}
		ap = netip.AddrPortFrom(addr, 0)
	}
	if ap.Addr().IsUnspecified() || ap.Addr().IsMulticast() {
		return ap, api.Invalidf("flag --advertise: other nodes cannot reach %s", ap.Addr())
	}
	return ap, nil
}

// labelPatch is a merge patch of labels.
func labelPatch(set map[string]string, remove []string) map[string]*string {
	patch := map[string]*string{}
	for key, value := range set {
		patch[key] = &value
	}
	for _, key := range remove {
		patch[key] = nil
	}
	return patch
}

// parseLabels reads KEY=VALUE words, and KEY- for a label to be removed
// where that is allowed.
func parseLabels(list []string, removal bool) (set map[string]string, remove []string, err error) {
	set = map[string]string{}
	for _, w := range list {
		key, value, ok := strings.Cut(w, "=")
		if gone, minus := strings.CutSuffix(w, "-"); !ok && minus && removal {
			if err := topology.ValidateLabel(gone, ""); err != nil {
				return nil, nil, api.Invalidf("%w", err)
			}
			remove = append(remove, gone)
			continue
		}
		if !ok {
			return nil, nil, api.Invalidf("label %q is not KEY=VALUE", topology.Shorten(w))
		}
		if err := topology.ValidateLabel(key, value); err != nil {
			return nil, nil, api.Invalidf("%w", err)
		}
		if _, twice := set[key]; twice || slices.Contains(remove, key) {
			return nil, nil, api.Invalidf("label %q is given twice", key)
		}
		set[key] = value
	}
	for _, key := range remove {
		if _, both := set[key]; both {
			return nil, nil, api.Invalidf("label %q is given twice", key)
		}
	}
	if err := topology.ValidateLabels(maps.Clone(set)); err != nil {
		return nil, nil, api.Invalidf("%w", err)
	}
	return set, remove, nil
}

// place is where this node's daemon is to run.
type place struct {
	// service is nil where it is this terminal.
	service service
	// why it is this terminal, for a person who did not ask for that.
	why string
}

// choosePlace finds out where the daemon is to run.
func (a *app) choosePlace(ctx context.Context, foreground bool) (place, error) {
	if foreground {
		return place{}, nil
	}
	if !a.booted() || !a.root() {
		why := "systemd does not run this machine"
		if a.booted() {
			why = "only root can install the service"
		}
		return place{why: why}, nil
	}
	u, err := a.unit()
	if err != nil {
		return place{}, err
	}
	running, err := u.Running(ctx)
	if err != nil {
		return place{}, err
	}
	if have := a.fileDataDir(); running && have != a.settings["data-dir"] {
		return place{}, api.Conflictf("%s runs a node already, with its data in %s", unit.Name, have).
			WithHint("a second node on this machine needs --foreground, with its own --run-dir and ports")
	}
	return place{service: u}, nil
}

// unit is piccolo.service with this run's settings.
func (a *app) unit() (service, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the path of this program: %w", err)
	}
	return a.newUnit(unit.Options{
		Program: program, Config: a.settings["config"], DataDir: a.settings["data-dir"], RunDir: a.settings["run-dir"],
	})
}

// fileDataDir is the data directory that a service would find in the file.
func (a *app) fileDataDir() string {
	file, err := readFile(a.settings["config"], false)
	if e, ok := file["data_dir"]; ok && err == nil {
		return e.value
	}
	return config.DefaultDataDir
}

// bringUp starts the daemon in its place, waits until the node is Ready, and
// calls announce with the time since the command began, 0
// if the node did not become Ready.
func (a *app) bringUp(ctx context.Context, p place, nodeID string, announce func(time.Duration) error) error {
	whenServed := func(ctx context.Context) error {
		a.step("waiting until the node is Ready")
		err := a.waitReady(ctx, nodeID)
		if errors.Is(err, errGone) {
			return err
		}
		took := time.Since(a.began)
		if err != nil {
			took = 0
		}
		return errors.Join(announce(took), err)
	}
	if p.service == nil {
		if p.why != "" {
			a.say("The daemon runs in this terminal, because %s.", p.why)
		}
		return a.runHere(ctx, whenServed)
	}
	if err := a.startService(ctx, p.service); err != nil {
		return errors.Join(announce(0), err)
	}
	err := whenServed(ctx)
	if late := p.service.Reload(ctx); late != nil {
		a.say("Warning: Podman writes to the journal for each question until the next boot: %v (or type `systemctl daemon-reload`)", late)
	}
	return err
}

func (a *app) startService(ctx context.Context, u service) error {
	if err := updateFile(a.settings["config"], a.settings.changed()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	a.step("starting " + unit.Name)
	if err := u.Install(ctx); err != nil {
		return err
	}
	return u.Start(ctx)
}

// waitReady waits until the node itself says that it is Ready.
func (a *app) waitReady(ctx context.Context, nodeID string) error {
	return a.waitReadyFor(ctx, nodeID, readyTimeout)
}

func (a *app) waitReadyFor(ctx context.Context, nodeID string, limit time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errNotReadyInTime)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	// A node that says why it is not Ready will say so in 30 s too.
	patience := time.AfterFunc(limit, func() { giveUp(errNotReadyInTime) })
	defer patience.Stop()
	conn, err := a.dialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	var beside sync.WaitGroup
	defer beside.Wait()
	defer giveUp(nil)
	beside.Go(func() {
		// A node that was removed is in no list that could be watched.
		if self, err := a.untilSelf(ctx, removalPause, func(self api.SelfStatus) bool { return self.Mode == modeRemoved }); err == nil {
			giveUp(errRemoved(self))
		}
	})
	last, began := "it has not answered", time.Now()
	err = untilNode(ctx, conn, func(n topology.Node) bool {
		if n.ID != nodeID {
			return false
		}
		now := "it is " + n.Status.Word()
		if len(n.Reasons) > 0 {
			now += " (" + n.Reasons.String() + ")"
		}
		if now != last && n.Status != topology.StatusReady {
			a.step(now)
		}
		if now != last && n.Status == topology.StatusNotReady {
			patience.Reset(notReadyPatience)
		}
		last = now
		return n.Status == topology.StatusReady
	})
	if err == nil {
		// What is known of it may be no more than what it remembers.
		_, err = a.untilSelf(ctx, onlinePause, func(self api.SelfStatus) bool { return self.Attached })
	}
	if errors.Is(context.Cause(ctx), errGone) {
		return context.Cause(ctx)
	}
	if errors.Is(context.Cause(ctx), errNotReadyInTime) {
		return a.notInTime(ctx, time.Since(began), last)
	}
	return err
}

const (
	// removalPause between two questions whether the cluster has removed the
	// node.
	removalPause = 300 * time.Millisecond
	// onlinePause between two questions whether the node hears a master.
	onlinePause = 50 * time.Millisecond
)

// untilSelf asks the daemon on this machine until it says of itself what is wanted.
func (a *app) untilSelf(ctx context.Context, pause time.Duration, wanted func(api.SelfStatus) bool) (api.SelfStatus, error) {
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for {
		self, err := a.askSelf(ctx)
		if err == nil && wanted(self) {
			return self, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return self, ctx.Err()
		}
	}
}

// notInTime says what a node is instead of Ready. One that hears no master
// knows that itself.
func (a *app) notInTime(ctx context.Context, took time.Duration, last string) error {
	if self, err := a.askSelf(context.WithoutCancel(ctx)); err == nil && !self.Attached {
		last = "it is " + self.Mode + ": " + plain(self.ModeReason)
	}
	return api.Unavailablef("the node runs, but was not Ready after %s: %s", took.Round(time.Second), strings.TrimSuffix(last, ": ")).
		WithHint("`piccolo status` and `piccolo check` say more; it goes on trying")
}

// nameCluster says to which cluster a machine belongs whose daemon holds the
// data directory; only that daemon can tell.
func (a *app) nameCluster(ctx context.Context, err error) error {
	if !errors.Is(err, datadir.ErrLocked) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	conn, dialErr := a.dialLocal()
	if dialErr != nil {
		return err
	}
	defer conn.Close()
	st, askErr := conn.Status(ctx)
	if askErr != nil {
		return err
	}
	return fmt.Errorf("%w: it runs as node %s of cluster %s", datadir.ErrMember, plain(st.Value.Self.Name), plain(st.Value.Cluster.Name))
}

var errNotReadyInTime = errors.New("not Ready in time")

// readToken takes a credential from --token, --token-file or the
// environment. "-" as the file is standard input.
func (a *app) readToken(c *ucli.Context) (string, error) {
	token, file := c.String("token"), c.String("token-file")
	switch {
	case c.IsSet("token") && c.IsSet("token-file"):
		return "", api.Invalidf("use either --token or --token-file")
	case c.IsSet("token"):
	case file == "-":
		text, err := readAll(a.streams.In, "standard input", maxToken)
		if err != nil {
			return "", api.Invalidf("read the token: %w", err)
		}
		token = string(text)
	case c.IsSet("token-file"):
		text, err := readSecret("token", file, maxToken)
		if err != nil {
			return "", err
		}
		token = string(text)
	default:
		token, _ = a.env.Lookup("PICCOLO_TOKEN")
	}
	token = strings.TrimSpace(strings.TrimPrefix(token, "\ufeff"))
	switch {
	case token == "":
		return "", api.Invalidf("%w", errNoToken).WithHint("give it with --token T, --token-file FILE (- is standard input) or in PICCOLO_TOKEN")
	case len(token) > maxToken, strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", api.Invalidf("the token is damaged: it is one word of letters, digits and dots").WithHint("copy it again, as a whole")
	}
	return token, nil
}

// readSecret reads a file that mostly only root can read.
func readSecret(what, file string, limit int64) ([]byte, error) {
	text, err := readBounded(file, limit)
	if err == nil {
		return text, nil
	}
	e := api.Invalidf("read the %s: %w", what, err)
	if errors.Is(err, fs.ErrPermission) {
		return nil, e.WithHint("run this as root")
	}
	return nil, e
}

var errNoToken = errors.New("a token is missing")

// maxToken bounds a token, in bytes.
const maxToken = 4096

// readyAfter is part of the answer of each command that begins a node's life.
type readyAfter struct {
	// ReadySeconds from the start of the command, 0 if the node did not become Ready.
	ReadySeconds float64 `json:"ready_seconds"`
}

// initAnswer is the shape of `piccolo init -o json`.
type initAnswer struct {
	setup.InitResult
	readyAfter
}

func (a *app) initCommand() *ucli.Command {
	return &ucli.Command{
		Name: "init", Usage: "make a new cluster, with this machine as its master",
		Description: "As root where systemd runs the machine, the daemon is installed as piccolo.service; otherwise it runs in this terminal. " +
			"The line that begins with \"piccolo join\" is what to type on the other boards.\n\n" +
			examples("piccolo init", "piccolo init --name board-1 --cluster farm --advertise 10.0.0.1", "piccolo init --foreground --data-dir /srv/p1 --run-dir /run/p1"),
		Flags:  append(machineFlags(), &ucli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster", DefaultText: "piccolo"}),
		Action: noArguments(a.initCluster),
	}
}

func (a *app) initCluster(c *ucli.Context) error {
	d, err := a.describe(c)
	if err != nil {
		return err
	}
	if c.IsSet("cluster") {
		if err := topology.ValidateName(c.String("cluster")); err != nil {
			return api.Invalidf("flag --cluster: %w", err)
		}
	}
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	a.step("making the cluster")
	res, err := a.machine.init(c.Context, setup.InitOptions{
		Options: a.nodeOptions(), Name: d.name, Cluster: c.String("cluster"), Advertise: d.advertise, Labels: d.labels, Waiting: a.waiting,
	})
	if err != nil {
		return a.nameCluster(c.Context, err)
	}
	for _, w := range res.Warnings {
		a.say("Warning: %s", plainLines(w))
	}
	return a.bringUp(c.Context, p, res.NodeID, func(took time.Duration) error {
		return a.print(initAnswer{res, readyAfter{took.Seconds()}}, func(w io.Writer) {
			fmt.Fprintf(w, "Cluster %s is made; this machine is its master %s (%s).\n", res.Cluster, res.Name, res.NodeID)
			readyLine(w, took)
			fmt.Fprintf(w, "API address   https://%s\n", res.API)
			fmt.Fprintf(w, "Admin token   %s (keep it secret; for `piccolo login` on another machine)\n", res.AdminToken)
			fmt.Fprintf(w, "Recovery key  %s (move it off this board, to two safe places: it opens the backups)\n\n", res.RecoveryKey)
			fmt.Fprintf(w, "Type this on every other board, as root, within 24 hours:\n\n%s\n", res.JoinCommand)
		})
	})
}

// readyLine says how long it took.
func readyLine(w io.Writer, took time.Duration) {
	if took > 0 {
		fmt.Fprintf(w, "Ready after %.1f s.\n", took.Seconds())
	}
}

// joinAnswer is the shape of `piccolo join -o json`.
type joinAnswer struct {
	setup.JoinResult
	readyAfter
}

func (a *app) joinCommand() *ucli.Command {
	return &ucli.Command{
		Name: "join", Usage: "bring this board into a cluster", ArgsUsage: "[MASTER[:PORT]]",
		Description: "`piccolo init` prints the line to type, `piccolo token create` makes another. " +
			"Without an address it looks for a master of the token's cluster on this board's network (`piccolo discover` lists them all). " +
			"A token on the command line can be seen by every user of the machine while the command runs; --token-file and PICCOLO_TOKEN avoid that. " +
			"Doing it again changes nothing, goes on with a join that was interrupted, and brings up a daemon that does not run; a member needs no token for that. " +
			"A master joins with --role master and a token for that role (`piccolo token create --role master`).\n\n" +
			examples("piccolo join --token pic1.…", "piccolo join 10.0.0.1 --token pic1.…", "piccolo join master.lan:7443 --token-file - --name board-2 --label site=barn < token"),
		Flags: append(machineFlags(),
			&ucli.StringFlag{Name: "token", Usage: "join `TOKEN` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "`FILE` with the join token; - is standard input"},
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` of this node: sub or master", DefaultText: "sub"},
			&ucli.BoolFlag{Name: "set-clock", Usage: "take the master's time, for a board that reaches no time service"},
		),
		Action: a.joinCluster,
	}
}

func (a *app) joinCluster(c *ucli.Context) error {
	arg, err := words(c, "[MASTER[:PORT]]")
	if err != nil {
		return err
	}
	if c.Args().Present() {
		if err := checkMaster(arg[0]); err != nil {
			return err
		}
	}
	o, err := a.joinOptions(c)
	if err != nil {
		return err
	}
	o.Master = arg[0]
	if c.Bool("set-clock") {
		o.SetClock = setup.SetSystemClock
	}
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	res, err := a.machine.join(c.Context, o)
	if err != nil {
		return a.nameCluster(c.Context, err)
	}
	for _, w := range res.Warnings {
		a.say("Warning: %s", plainLines(w))
	}
	if res.Already {
		return a.joinedAlready(c, p, res)
	}
	return a.bringUp(c.Context, p, res.NodeID, a.announceJoin(res))
}

func (a *app) joinOptions(c *ucli.Context) (o setup.JoinOptions, err error) {
	d, err := a.describe(c)
	if err != nil {
		return o, err
	}
	role := topology.Role(c.String("role"))
	if c.IsSet("role") && !role.Valid() {
		return o, api.Invalidf("flag --role: %q is not a role: use sub or master", topology.Shorten(string(role)))
	}
	token, err := a.readToken(c)
	if err != nil && !(errors.Is(err, errNoToken) && setup.Member(a.nodeOptions()) == nil) { // a member needs none
		return o, err
	}
	return setup.JoinOptions{
		Options: a.nodeOptions(), Token: token, Role: role,
		Name: d.name, Advertise: d.advertise, Labels: d.labels, Progress: func(step string, patient bool) {
			if patient {
				a.say("%s", plain(strings.ToUpper(step[:1])+step[1:]))
				return
			}
			a.step(step)
		},
	}, nil
}

func (a *app) announceJoin(res setup.JoinResult) func(time.Duration) error {
	return func(took time.Duration) error {
		return a.print(joinAnswer{res, readyAfter{took.Seconds()}}, func(w io.Writer) {
			fmt.Fprintf(w, "%s (%s) is a %s of cluster %s, by way of master %s.\n", res.Name, res.NodeID, res.Role, res.Cluster, res.Master)
			readyLine(w, took)
		})
	}
}

// joinedAlready says so, and brings up the daemon of a member where none
// answers.
func (a *app) joinedAlready(c *ucli.Context, p place, res setup.JoinResult) error {
	self, err := a.askSelf(c.Context)
	switch {
	case err != nil && classify(err).Kind != api.KindUnavailable:
		return err
	case err != nil:
		a.say("This machine belongs to cluster %s already, but its daemon does not answer; it is started now.", res.Cluster)
		return a.bringUp(c.Context, p, res.NodeID, a.announceJoin(res))
	case self.ID != res.NodeID:
		return api.Conflictf("%s is another node's: %s", a.settings.options().Socket(), plain(self.Name)).
			WithHint("name this node's own run directory with --run-dir")
	case self.Mode == modeRemoved:
		return errRemoved(self)
	}
	a.say("This machine belongs to cluster %s already; nothing was changed, and %s was not asked.", res.Cluster, cmp.Or(plain(res.Master), "no master"))
	if len(c.StringSlice("label")) > 0 {
		a.say("Labels of a member are changed with: piccolo node label %s KEY=VALUE", res.Name)
	}
	return a.printLine(joinAnswer{JoinResult: res},
		"%s (%s) is a %s of cluster %s.\n", res.Name, res.NodeID, res.Role, res.Cluster)
}

// What a node says of itself that hears a master, that hears none, and that its
// cluster has removed.
const (
	modeOnline  = "Online"
	modeOffline = "Offline"
	modeRemoved = "Removed"
)

// errGone: the cluster has removed this node.
var errGone = errors.New("this machine is no longer a node of its cluster")

func errRemoved(self api.SelfStatus) error {
	return &api.Error{Kind: api.KindConflict, Message: errGone.Error() + ": " + plain(self.ModeReason), Err: errGone,
		Hint: "`piccolo leave` clears it (`piccolo reset`, where its daemon does not run); then join again"}
}

// selfPatience bounds the question to the daemon on this machine.
const selfPatience = 2 * time.Second

// askSelf asks the daemon on this machine who it is.
func (a *app) askSelf(ctx context.Context) (api.SelfStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, selfPatience)
	defer cancel()
	conn, err := a.dialLocal()
	if err != nil {
		return api.SelfStatus{}, err
	}
	defer conn.Close()
	st, err := conn.Status(ctx)
	return st.Value.Self, err
}
