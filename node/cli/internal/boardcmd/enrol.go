package boardcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/topology"
)

const (
	// readyTimeout is the time limit for a join, as set by the requirements.
	readyTimeout = 30 * time.Second
	// notReadyTimeout is how long a node may stay NotReady for the same reason before the command fails.
	notReadyTimeout = 5 * time.Second
	// startTimeout limits installing and starting the service, which has TimeoutStartSec=90s.
	startTimeout = 100 * time.Second
)

func machineFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.StringFlag{Name: "name", Usage: "`NAME` of this node", DefaultText: "the host name"},
		&ucli.StringFlag{
			Name:        "advertise",
			Usage:       "`IP[:PORT]` at which other nodes reach this one",
			DefaultText: "detected",
		},
		&ucli.StringFlag{Name: "site", Usage: "`SITE` of this node, such as farm; sets the site label"},
		&ucli.StringSliceFlag{Name: "label", Usage: "node label as `KEY=VALUE`; may be repeated"},
		&ucli.BoolFlag{Name: "foreground", Usage: "run the daemon in this terminal instead of under systemd"},
	}
}

// Description holds the values of machineFlags.
type Description struct {
	Name      string
	Advertise netip.AddrPort
	Labels    map[string]string
}

// Describe parses and validates machineFlags. A port in --advertise overrides the api-port setting.
func (a *Commands) Describe(c *ucli.Context) (d Description, err error) {
	if d.Name, err = nameFlag(c, "name"); err != nil {
		return d, err
	}
	labels := c.StringSlice("label")
	if c.IsSet("site") {
		labels = append(labels, topology.SiteLabel+"="+c.String("site"))
	}
	if d.Labels, _, err = kit.ParseLabels(labels, false); err != nil {
		return d, err
	}
	if d.Advertise, err = parseAdvertise(c.String("advertise")); err != nil {
		return d, err
	}
	if p := d.Advertise.Port(); p != 0 {
		a.Settings["api-port"] = fmt.Sprint(p)
	}
	return d, nil
}

// nameFlag returns the value of a flag that must be a valid name if it is set.
func nameFlag(c *ucli.Context, flag string) (string, error) {
	if err := topology.ValidateName(c.String(flag)); c.IsSet(flag) && err != nil {
		return "", api.Invalidf("flag --%s: %w", flag, err)
	}
	return c.String(flag), nil
}

func parseAdvertise(s string) (netip.AddrPort, error) {
	if s == "" {
		return netip.AddrPort{}, nil
	}
	ap, err := netip.ParseAddrPort(s)
	if err != nil || ap.Port() == 0 {
		addr, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(s, "["), "]"))
		if err != nil {
			return ap, api.Invalidf("flag --advertise: invalid address %q: must be IP or IP:PORT", topology.Shorten(s)).
				WithHint("use an IP address instead of a host name, for example: --advertise 10.0.0.1")
		}
		ap = netip.AddrPortFrom(addr, 0)
	}
	if ap.Addr().IsUnspecified() || ap.Addr().IsMulticast() {
		return ap, api.Invalidf("flag --advertise: other nodes cannot reach %s", ap.Addr())
	}
	return ap, nil
}

// place describes where the daemon runs: under systemd or in the foreground.
type place struct {
	// service is nil if the daemon runs in the foreground.
	service Service
	// why explains running in the foreground without --foreground.
	why string
}

func (a *Commands) choosePlace(ctx context.Context, foreground bool) (place, error) {
	switch {
	case foreground:
		return place{}, nil
	case !a.Booted():
		return place{why: "this machine does not use systemd"}, nil
	case !a.IsRoot():
		return place{why: "only root can install the service"}, nil
	}
	u, err := a.unit()
	if err != nil {
		return place{}, err
	}
	running, err := u.Running(ctx)
	if err != nil {
		return place{}, err
	}
	if have := a.fileDataDir(); running && have != a.Settings["data-dir"] {
		return place{}, api.Conflictf("%s is already running a node, with its data in %s", unit.Name, have).
			WithHint("to run a second node on this machine, use --foreground with a separate --run-dir and ports")
	}
	return place{service: u}, nil
}

// unit returns piccolo.service configured with the current settings.
func (a *Commands) unit() (Service, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("cannot find the path of this binary: %w", err)
	}
	return a.NewUnit(unit.Options{
		Program: program, Config: a.Settings["config"], DataDir: a.Settings["data-dir"], RunDir: a.Settings["run-dir"],
	})
}

// fileDataDir returns the data directory that the service would use according to the configuration file.
func (a *Commands) fileDataDir() string {
	file, err := settings.ReadFile(a.Settings["config"], false)
	if e, ok := file["data_dir"]; ok && err == nil {
		return e.Value
	}
	return config.DefaultDataDir
}

// bringUp starts the daemon and waits until the node is Ready. It calls announce with the time since the command
// started, or 0 if the node did not become Ready.
func (a *Commands) bringUp(ctx context.Context, p place, nodeID string, announce func(time.Duration) error) error {
	whenServed := func(ctx context.Context) error {
		a.Step("waiting until the node is Ready")
		err := a.WaitReady(ctx, nodeID, readyTimeout)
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
			a.Notef("The daemon runs in this terminal because %s.", p.why)
		}
		return a.runHere(ctx, whenServed)
	}
	if err := a.startService(ctx, p.service); err != nil {
		return errors.Join(announce(0), err)
	}
	err := whenServed(ctx)
	if late := p.service.Reload(context.WithoutCancel(ctx)); late != nil {
		a.Notef("Warning: Podman will log every request to the journal until the next boot: "+
			"%v (run `systemctl daemon-reload` to fix this)", late)
	}
	return err
}

func (a *Commands) startService(ctx context.Context, u Service) error {
	if err := settings.UpdateFile(a.Settings["config"], a.Settings.Changed()); err != nil {
		return err
	}
	// The machine is already a node, so Ctrl-C must not leave it without a daemon.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startTimeout)
	defer cancel()
	a.Step("starting " + unit.Name)
	if err := u.Install(ctx); err != nil {
		return err
	}
	return u.Start(ctx)
}

// WaitReady waits until the local node reports that it is Ready.
func (a *Commands) WaitReady(ctx context.Context, nodeID string, limit time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, errNotReadyInTime)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	// Fail early if the node keeps reporting the same reason for NotReady; waiting longer would not help.
	timer := time.AfterFunc(limit, func() { giveUp(errNotReadyInTime) })
	defer timer.Stop()
	conn, err := a.DialLocal()
	if err != nil {
		return err
	}
	defer conn.Close()
	var background sync.WaitGroup
	defer background.Wait()
	defer giveUp(nil)
	background.Go(func() {
		// Poll for removal, because a removed node does not appear in the watch stream.
		isRemoved := func(self api.SelfStatus) bool { return self.Mode == kit.ModeRemoved }
		if self, err := a.untilSelf(ctx, removalInterval, isRemoved); err == nil {
			giveUp(errRemoved(self))
		}
	})
	last := "the daemon has not responded"
	began := time.Now()
	err = kit.UntilNode(ctx, conn, func(n topology.Node) bool {
		if n.ID != nodeID {
			return false
		}
		now := "status is " + n.Status.Word()
		if len(n.Reasons) > 0 {
			now += " (" + n.Reasons.String() + ")"
		}
		if now != last && n.Status != topology.StatusReady {
			a.Step(now)
		}
		if now != last && n.Status == topology.StatusNotReady {
			timer.Reset(notReadyTimeout)
		}
		last = now
		return n.Status == topology.StatusReady
	})
	if err == nil {
		// The Ready status may be cached, so also wait for a session with a master.
		_, err = a.untilSelf(ctx, onlineInterval, func(self api.SelfStatus) bool { return self.Attached })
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
	removalInterval = 300 * time.Millisecond
	onlineInterval  = 50 * time.Millisecond
)

// untilSelf polls the local daemon until its status satisfies wanted.
func (a *Commands) untilSelf(
	ctx context.Context,
	pause time.Duration,
	wanted func(api.SelfStatus) bool,
) (api.SelfStatus, error) {
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for {
		st, err := a.localStatus(ctx)
		if err == nil && wanted(st.Self) {
			return st.Self, nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return st.Self, ctx.Err()
		}
	}
}

// notInTime returns the error for a node that did not become Ready in time. If the node is not connected to a master,
// its mode is reported instead of last.
func (a *Commands) notInTime(ctx context.Context, took time.Duration, last string) error {
	if st, err := a.localStatus(context.WithoutCancel(ctx)); err == nil && !st.Self.Attached {
		last = "mode is " + st.Self.Mode + ": " + display.Sanitize(st.Self.ModeReason)
	}
	return api.Unavailablef("the node is running but not Ready after %s: %s",
		took.Round(time.Second), strings.TrimSuffix(last, ": ")).
		WithHint("the node keeps trying; run `piccolo status` and `piccolo check` for details")
}

// nameCluster replaces datadir.ErrLocked with an error that names the node and its cluster. Only the daemon that holds
// the lock can provide those names.
func (a *Commands) nameCluster(ctx context.Context, err error) error {
	if !errors.Is(err, datadir.ErrLocked) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	st, askErr := a.localStatus(ctx)
	if askErr != nil {
		return err
	}
	return fmt.Errorf("%w: it is running as node %s of cluster %s",
		datadir.ErrMember, display.Sanitize(st.Self.Name), display.Sanitize(st.Cluster.Name))
}

var errNotReadyInTime = errors.New("not Ready in time")

// readyAfter is embedded in the output of init, join and backup restore.
type readyAfter struct {
	// ReadySeconds is the time from the start of the command until the node was Ready, or 0 if it never was.
	ReadySeconds float64 `json:"ready_seconds"`
}

// InitOutput is the output of `piccolo init -o json`.
type InitOutput struct {
	setup.InitResult
	readyAfter
}

// InitCommand returns `piccolo init`.
func (a *Commands) InitCommand() kit.Command {
	return kit.Command{
		Path:  "init",
		Usage: "create a cluster with this machine as its master",
		Help: "When run as root on a machine with systemd, installs the daemon as piccolo.service; " +
			"otherwise the daemon runs in this terminal. Prints a \"piccolo join\" command to run on the other boards.",
		Examples: []string{"piccolo init", "piccolo init --name board-1 --cluster farm --advertise 10.0.0.1",
			"piccolo init --foreground --data-dir /srv/p1 --run-dir /run/p1"},
		Flags: append(machineFlags(), &ucli.StringFlag{
			Name:        "cluster",
			Usage:       "`NAME` of the cluster",
			DefaultText: "piccolo",
		}),
		Local: a.initCluster,
	}
}

func (a *Commands) initCluster(c *ucli.Context) error {
	if err := a.StorageAbsent(); err != nil {
		return err
	}
	d, err := a.Describe(c)
	if err != nil {
		return err
	}
	cluster, err := nameFlag(c, "cluster")
	if err != nil {
		return err
	}
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	a.Step("creating the cluster")
	res, err := a.Machine.Init(c.Context, setup.InitOptions{
		Options:   a.NodeOptions(),
		Name:      d.Name,
		Cluster:   cluster,
		Advertise: d.Advertise,
		Labels:    d.Labels,
		Waiting:   a.printWaiting,
	})
	if err != nil {
		return a.nameCluster(c.Context, err)
	}
	a.PrintWarnings(res.Warnings)
	return a.bringUp(c.Context, p, res.NodeID, func(took time.Duration) error {
		return a.Print(InitOutput{res, readyAfter{took.Seconds()}}, func(w io.Writer) {
			fmt.Fprintf(w, "Cluster %s created. This machine is its master %s (%s).\n",
				res.Cluster, res.Name, res.NodeID)
			readyLine(w, took)
			fmt.Fprintf(w, "API address   https://%s\n", res.API)
			fmt.Fprintf(w, "Admin token   %s (keep it secret; for `piccolo login` on another machine)\n",
				res.AdminToken)
			fmt.Fprintf(w, "Recovery key  %s (decrypts backups; "+
				"move it off this node and keep it in two safe places)\n\n", res.RecoveryKey)
			fmt.Fprintf(w, "Run this on every other board, as root, within 24 hours:\n\n%s\n", res.JoinCommand)
		})
	})
}

func readyLine(w io.Writer, took time.Duration) {
	if took > 0 {
		fmt.Fprintf(w, "Ready after %.1f s.\n", took.Seconds())
	}
}

// joinOutput is the output of `piccolo join -o json`.
type joinOutput struct {
	setup.JoinResult
	readyAfter
}

// JoinCommand returns `piccolo join`.
func (a *Commands) JoinCommand() kit.Command {
	return kit.Command{
		Path:  "join",
		Args:  "[MASTER[:PORT]]",
		Usage: "join this board to a cluster",
		Help: "`piccolo init` prints the join command, and `piccolo token create` prints a new one. " +
			"Without an address, " +
			"searches the local network for a master of the token's cluster (`piccolo discover` lists all masters). " +
			"A token on the command line is visible to all local users while the command runs; " +
			"use --token-file or PICCOLO_TOKEN to avoid that. " +
			"It is safe to run again: it resumes an interrupted join and starts the daemon if needed. " +
			"A node that has already joined needs no token. " +
			"To join as a master, use --role master with a token from `piccolo token create --role master`.",
		Examples: []string{"piccolo join --token pic1.…", "piccolo join 10.0.0.1 --token pic1.…",
			"piccolo join master.lan:7443 --token-file - --name board-2 --label site=barn < token"},
		Flags: append(machineFlags(),
			&ucli.StringFlag{Name: "token", Usage: "join `TOKEN` [$PICCOLO_TOKEN]"},
			&ucli.StringFlag{Name: "token-file", Usage: "read the join token from `FILE`; - for standard input"},
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` of this node: sub or master", DefaultText: "sub"},
			&ucli.BoolFlag{Name: "rekey", Usage: "get the cluster's new keys after \"piccolo recover --new-keys\", " +
				"keeping this node's identity and volumes"},
			&ucli.BoolFlag{
				Name:  "set-clock",
				Usage: "set the clock from the master, for a board without access to a time server",
			},
		),
		Local: a.joinCluster,
	}
}

func (a *Commands) joinCluster(c *ucli.Context) error {
	if err := a.StorageAbsent(); err != nil {
		return err
	}
	if c.Args().Present() {
		if err := kit.CheckMaster(c.Args().First()); err != nil {
			return err
		}
	}
	o, err := a.joinOptions(c)
	if err != nil {
		return err
	}
	o.Master = c.Args().First()
	if c.Bool("set-clock") {
		o.SetClock = setup.SetSystemClock
	}
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	daemon := &pausedDaemon{a: a, service: p.service}
	o.Rekey = c.Bool("rekey")
	o.Stop = daemon.stop
	res, err := a.Machine.Join(c.Context, o)
	if err != nil && o.Rekey {
		return daemon.resume(c.Context, err)
	}
	err = a.nameCluster(c.Context, err)
	if errors.Is(err, datadir.ErrLocked) { // a master without a quorum is slow to name itself
		return api.Conflictf("%w", err).WithHint("after `piccolo recover --new-keys`, join with --rekey")
	} else if err != nil {
		return err
	}
	a.PrintWarnings(res.Warnings)
	if res.Already {
		return a.joinedAlready(c, p, res)
	}
	return a.bringUp(c.Context, p, res.NodeID, a.announceJoin(res))
}

func (a *Commands) joinOptions(c *ucli.Context) (o setup.JoinOptions, err error) {
	d, err := a.Describe(c)
	if err != nil {
		return o, err
	}
	role := topology.Role(c.String("role"))
	if c.IsSet("role") && !role.Valid() {
		return o, api.Invalidf("flag --role: invalid role %q: must be sub or master", topology.Shorten(string(role)))
	}
	token, err := a.ReadToken(c)
	// A node that has joined needs no token.
	if err != nil && !(errors.Is(err, kit.ErrNoToken) && setup.Member(a.NodeOptions()) == nil) {
		return o, err
	}
	return setup.JoinOptions{
		Options: a.NodeOptions(), Token: token, Role: role,
		Name:      d.Name,
		Advertise: d.Advertise,
		Labels:    d.Labels,
		Progress: func(step string, slow bool) {
			if slow {
				a.printWaiting(step)
				return
			}
			a.Step(step)
		},
	}, nil
}

func (a *Commands) announceJoin(res setup.JoinResult) func(time.Duration) error {
	return func(took time.Duration) error {
		return a.Print(joinOutput{res, readyAfter{took.Seconds()}}, func(w io.Writer) {
			fmt.Fprintf(w, "%s (%s) is a %s of cluster %s, joined through master %s.\n",
				res.Name, res.NodeID, res.Role, res.Cluster, res.Master)
			readyLine(w, took)
		})
	}
}

// joinedAlready handles a join on a node that has already joined, and starts its daemon if it is not running.
func (a *Commands) joinedAlready(c *ucli.Context, p place, res setup.JoinResult) error {
	st, err := a.localStatus(c.Context)
	switch self := st.Self; {
	case err != nil && kit.Classify(err).Kind != api.KindUnavailable:
		return err
	case err != nil:
		a.Notef("This machine is already in cluster %s, but its daemon is not responding. Starting it now.",
			res.Cluster)
		return a.bringUp(c.Context, p, res.NodeID, a.announceJoin(res))
	case self.ID != res.NodeID:
		return api.Conflictf("%s belongs to another node: %s",
			a.Settings.Options().Socket(), display.Sanitize(self.Name)).
			WithHint("use --run-dir to specify this node's run directory")
	case self.Mode == kit.ModeRemoved:
		return errRemoved(self)
	}
	a.Notef("This machine is already in cluster %s. Nothing was changed, and %s was not contacted.",
		res.Cluster, cmp.Or(display.Sanitize(res.Master), "the master"))
	if len(c.StringSlice("label")) > 0 {
		a.Notef("To change the node's labels, run: piccolo node label %s KEY=VALUE", res.Name)
	}
	return a.PrintLine(joinOutput{JoinResult: res},
		"%s (%s) is a %s of cluster %s.\n", res.Name, res.NodeID, res.Role, res.Cluster)
}

// errGone means that this node was removed from its cluster.
var errGone = errors.New("this machine is no longer a node of its cluster")

func errRemoved(self api.SelfStatus) error {
	return &api.Error{
		Kind:    api.KindConflict,
		Message: errGone.Error() + ": " + display.Sanitize(self.ModeReason),
		Err:     errGone,
		Hint:    "run `piccolo leave` (or `piccolo reset` if the daemon is not running), then join again",
	}
}

const selfTimeout = 2 * time.Second

func (a *Commands) localStatus(ctx context.Context) (api.Status, error) {
	ctx, cancel := context.WithTimeout(ctx, selfTimeout)
	defer cancel()
	conn, err := a.DialLocal()
	if err != nil {
		return api.Status{}, err
	}
	defer conn.Close()
	st, err := conn.Status(ctx)
	return st.Value, err
}
