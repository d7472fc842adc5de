package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/images/archive"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func (a *app) upgradeCommands() []command {
	return []command{{
		path: "upgrade", args: "RELEASE", usage: "upgrade all nodes to another release, one at a time",
		help: "RELEASE is the directory of a signed release, or a tarball in it. Nodes fetch the release from each other. One sub " +
			"is upgraded first, then the masters with the leader last, then the remaining subs. Containers keep running, except " +
			"exclusive ones. If the new version fails on a node, that node rolls back automatically and the upgrade stops.",
		examples: []string{"piccolo upgrade dist --dry-run", "piccolo upgrade dist", "piccolo upgrade status", "piccolo upgrade back"},
		flags: append(gateFlags(), detachFlag(),
			&ucli.BoolFlag{Name: "dry-run", Usage: "only show the upgrade order and what would restart"},
			&ucli.StringSliceFlag{Name: "except", Usage: "skip `NODE`; may be repeated"},
		),
		run: a.startUpgrade,
	}, {
		path: "upgrade status", usage: "show the progress of the latest upgrade",
		examples: []string{"piccolo upgrade status", "piccolo upgrade status -o json"},
		run:      showPage(a, live((*client.HTTP).Upgrade), a.upgradePage),
	}, {
		path: "upgrade pause", usage: "pause the upgrade",
		help: "The node that is being upgraded finishes, but no further node starts.",
		run:  showPage(a, live((*client.HTTP).PauseUpgrade), func(w io.Writer, u workload.Upgrade) { fmt.Fprintln(w, upgradeSummary(u)) }),
	}, {
		path: "upgrade resume", usage: "resume a paused or stopped upgrade",
		help:  "A node that failed is retried.",
		flags: []ucli.Flag{detachFlag()},
		run:   a.resumeUpgrade,
	}, {
		path: "upgrade back", usage: "roll back the last upgrade, one node at a time",
		help:     "Each node reinstalls its previous binary and must pass the same health checks as in an upgrade.",
		examples: []string{"piccolo upgrade back --dry-run", "piccolo upgrade back"},
		flags:    []ucli.Flag{detachFlag(), &ucli.BoolFlag{Name: "dry-run", Usage: "only show the rollback order and what would restart"}},
		run:      a.undoUpgrade,
	}, {
		path: "upgrade trust", args: "[KEY]", usage: "trust a release signing key (requires root on a master)",
		help: "KEY is a minisign public key, a key file, or the KEYS file of a release. Without KEY, lists the trusted keys. The " +
			"keys built into the masters' binary are always trusted.",
		examples: []string{"piccolo upgrade trust dist/KEYS", "piccolo upgrade trust"},
		run:      a.trustKeys,
	}, {
		path: "upgrade distrust", args: "ID", usage: "stop trusting a release signing key (requires root on a master)",
		examples: []string{"piccolo upgrade distrust 6A1F0C3E9B27D485"},
		run:      a.change((*client.HTTP).DistrustKey, "distrusted", "Key %s is no longer trusted.\n"),
	}, {
		path: "upgrade ssh", synopsis: "[USER@]HOST[:PORT]…",
		usage: "upgrade nodes over SSH if their piccolo is too old to upgrade itself",
		help: "Connects like `piccolo install` and runs `piccolo upgrade board` on one node at a time, in the usual upgrade " +
			"order. Stops at the first node that fails; run the same command again to resume.",
		examples: []string{"piccolo upgrade ssh pi@10.0.0.11 pi@10.0.0.12 --release dist"},
		flags:    append(slices.DeleteFunc(provisionFlags(), func(f ucli.Flag) bool { return f.Names()[0] == "label" }), gateFlags()...),
		local:    a.upgradeOverSSH,
	}, {
		path: "upgrade board", usage: "upgrade only this node, with the same health checks and rollback (requires root)",
		help: "Use this on a node whose piccolo is too old to upgrade itself, by running the new release's binary there. It does " +
			"not check whether the cluster can tolerate the node's restart.",
		examples: []string{"piccolo upgrade board --release /root/dist", "piccolo upgrade board --back"},
		flags:    slices.Concat(releaseFlags(), gateFlags(), []ucli.Flag{&ucli.BoolFlag{Name: "back", Usage: "roll back to the binary that the last upgrade replaced"}}),
		local:    a.upgradeBoard,
	}}
}

func (a *app) undoUpgrade(c *ucli.Context, conn *client.HTTP, _ []string) error {
	if c.Bool("dry-run") {
		return a.planUpgradeBack(c, conn)
	}
	u, err := conn.UndoUpgrade(c.Context)
	if err != nil {
		return err
	}
	return a.followUpgrade(c, conn, u)
}

func gateFlags() []ucli.Flag {
	return []ucli.Flag{
		&ucli.GenericFlag{Name: "watch", Value: new(days(workload.DefaultUpgradeWatch)), Usage: "`TIME` for which a node must stay healthy on the new version"},
		&ucli.GenericFlag{Name: "timeout", Value: new(days(workload.DefaultUpgradeTimeout)), Usage: "roll back a node that is not healthy within `TIME` of its restart"},
	}
}

func gateOf(c *ucli.Context) (workload.UpgradeGate, error) {
	g := workload.UpgradeGate{Watch: topology.Duration(c.Duration("watch")), Timeout: topology.Duration(c.Duration("timeout"))}
	return g, g.Validate()
}

func (a *app) startUpgrade(c *ucli.Context, conn *client.HTTP, args []string) error {
	gate, err := gateOf(c)
	if err != nil {
		return err
	}
	set, err := release.Open(args[0])
	if err != nil {
		return api.Invalidf("%w", err)
	}
	request := workload.UpgradeRequest{Manifest: set.Raw, Signature: set.Signature, Gate: gate, Except: strings.FieldsFunc(strings.Join(c.StringSlice("except"), ","), func(r rune) bool { return r == ',' })}
	running, err := conn.Upgrade(c.Context)
	if err == nil && running.State == workload.UpgradeRunning && !c.Bool("dry-run") {
		if running.Back || running.Version != set.Manifest.Version {
			return api.Conflictf("%s is in progress", running.Title()).WithHint("run `piccolo upgrade pause` before starting a different upgrade")
		}
		a.notef("The upgrade to %s is already in progress.", sanitize(running.Version))
		return a.followUpgrade(c, conn, running)
	}
	u, err := conn.StartUpgrade(c.Context, request, true)
	if notFound(err) {
		return api.Conflictf("piccolo on this master is too old to upgrade itself").WithHint("run `piccolo upgrade ssh USER@BOARD…` once to upgrade such nodes")
	} else if err != nil {
		return err
	}
	var tarballs []archive.Blob
	for _, arch := range slices.Sorted(maps.Keys(u.Tarballs)) {
		path, err := set.Check(arch)
		if err != nil {
			return api.Invalidf("%w", err)
		}
		t := u.Tarballs[arch]
		tarballs = append(tarballs, archive.Blob{Blob: workload.Blob{Digest: t.Digest, Size: t.Size}, Path: path})
	}
	if c.Bool("dry-run") || len(tarballs) == 0 && running.State != workload.UpgradeStopped && running.State != workload.UpgradePaused {
		return a.print(u, func(w io.Writer) { a.upgradePlanPage(w, u) })
	}
	a.upgradePlanPage(a.streams.Err, u)
	p := &pusher{a: a, conn: conn, pause: sendPause}
	if _, err := p.sendBlobs(c.Context, archive.Image{Blobs: tarballs}); err != nil {
		return fmt.Errorf("cannot upload release %s: %w", u.Version, err)
	}
	if u, err = conn.StartUpgrade(c.Context, request, false); err != nil {
		return err
	}
	return a.followUpgrade(c, conn, u)
}

func (a *app) upgradePlanPage(w io.Writer, u workload.Upgrade) {
	g, boards, masters := &grid{app: a, head: []string{"BOARD", "ROLE", "FROM", "TO", "RESTARTS"}}, 0, 0
	masterRestarts := false
	for _, s := range u.Steps {
		if s.Role == topology.RoleMaster {
			masters++
		}
		if s.State == workload.StepSkipped {
			g.add(s.Name, string(s.Role), s.From, "-", "nothing: "+s.Message)
			continue
		}
		boards, masterRestarts = boards+1, masterRestarts || s.Role == topology.RoleMaster
		g.add(s.Name, string(s.Role), s.From, s.To, orDash(strings.Join(s.Restarts, ", ")))
	}
	g.write(w)
	if boards == 0 {
		fmt.Fprintf(w, "No nodes to upgrade to %s.\n", sanitize(u.Version))
		return
	}
	fmt.Fprintf(w, "Nodes are upgraded one at a time, and each is monitored for %s. All other containers keep running.\n", span(time.Duration(u.Gate.Watch)))
	if u.Message != "" {
		fmt.Fprintf(w, "Status: %s.\n", sanitize(u.Message))
	}
	if masterRestarts && masters < 3 {
		fmt.Fprintln(w, "The cluster cannot accept changes while its master restarts.")
	}
	if u.NewStore {
		fmt.Fprintln(w, "This release has a different etcd version. Once all masters run it, going back requires a backup. Run `piccolo backup save` to create one.")
	}
}

const (
	// upgradePoll is the status polling interval. A stream would break whenever a master restarts.
	upgradePoll = time.Second
	// upgradeSilence is how long the masters may be unavailable beyond the gate's timeout, which allows a single master
	// to roll back.
	upgradeSilence = 3 * time.Minute
)

// followUpgrade prints the progress until the upgrade is no longer running. Interrupting it does not stop the upgrade.
func (a *app) followUpgrade(c *ucli.Context, conn *client.HTTP, u workload.Upgrade) error {
	reported, lastResponse := map[string]string{}, time.Now()
	for _, s := range u.Steps {
		reported[s.Node] = stepText(s)
	}
	for !c.Bool("detach") && u.State == workload.UpgradeRunning {
		if !wake.Sleep(c.Context, upgradePoll) {
			a.notef("The upgrade continues in the background. Run `piccolo upgrade pause` to pause it.")
			return c.Context.Err()
		}
		now, err := conn.Upgrade(c.Context)
		if err != nil && (!retryable(err) || time.Since(lastResponse) > time.Duration(u.Gate.Timeout)+upgradeSilence) {
			return err
		} else if err != nil {
			continue
		}
		u, lastResponse = now, time.Now()
		for _, s := range u.Steps {
			if text := stepText(s); reported[s.Node] != text && s.State != workload.StepWaiting {
				reported[s.Node] = text
				a.notef("%s: %s", sanitize(s.Name), sanitize(text))
			}
		}
		if reported[""] != u.Message && u.Message != "" && u.State == workload.UpgradeRunning {
			a.notef("Status: %s.", sanitize(u.Message))
		}
		reported[""] = u.Message
	}
	if u.State == workload.UpgradeStopped {
		return &api.Error{Kind: api.KindInternal, Message: u.Title() + " stopped at " + u.Message, Hint: stoppedHint}
	}
	return a.print(u, func(w io.Writer) { fmt.Fprintln(w, upgradeSummary(u)) })
}

const stoppedHint = "run `piccolo upgrade resume` to retry, or `piccolo upgrade back` to roll back"

func stepText(s workload.UpgradeStep) string {
	text := map[workload.StepState]string{
		workload.StepFetching: "fetching the release", workload.StepPrepared: "prepared", workload.StepInstalling: "installing and monitoring " + s.To, workload.StepDone: "running " + s.To,
	}[s.State]
	return strings.TrimSuffix(cmp.Or(text, strings.ToLower(string(s.State)))+": "+s.Message, ": ")
}

func upgradeSummary(u workload.Upgrade) string {
	var done, wanted int
	var left []string
	for _, s := range u.Steps {
		switch {
		case s.State == workload.StepDone:
			done, wanted = done+1, wanted+1
		case s.State != workload.StepSkipped:
			wanted++
		case s.From != s.To:
			left = append(left, s.Name)
		}
	}
	if u.Back && len(u.Steps) == 0 {
		return "No node runs " + sanitize(u.Version) + " from the last upgrade: nothing to roll back."
	}
	text := fmt.Sprintf("T%s is %s: %d of %d nodes", u.Title()[1:], strings.ToLower(string(u.State)), done, wanted)
	if u.State == workload.UpgradeDone {
		text += " in " + span(u.EndedAt.Sub(u.StartedAt))
	}
	if len(left) > 0 {
		text += "; skipped: " + strings.Join(left, ", ")
	}
	if (u.State == workload.UpgradeRunning || u.State == workload.UpgradePaused) && u.Message != "" {
		text += "; " + u.Message
	}
	return sanitize(text) + "."
}

func (a *app) upgradePage(w io.Writer, u workload.Upgrade) {
	g := &grid{app: a, head: []string{"BOARD", "ROLE", "FROM", "TO", "STATE", "REASON"}}
	for _, s := range u.Steps {
		g.add(s.Name, string(s.Role), s.From, s.To, string(s.State), s.Message)
	}
	g.write(w)
	fmt.Fprintln(w, upgradeSummary(u))
	if u.State == workload.UpgradeStopped {
		fmt.Fprintln(w, stoppedHint)
	}
}

func (a *app) resumeUpgrade(c *ucli.Context, conn *client.HTTP, _ []string) error {
	u, err := conn.ResumeUpgrade(c.Context)
	if err != nil {
		return err
	}
	return a.followUpgrade(c, conn, u)
}

func (a *app) planUpgradeBack(c *ucli.Context, conn *client.HTTP) error {
	u, err := conn.PlanUndoUpgrade(c.Context)
	if err != nil && classify(err).Kind == api.KindInvalid { // the master rejected the request's only parameter
		return api.Conflictf("piccolo on this master is too old for a dry run of a rollback; nothing was changed").WithHint("run `piccolo upgrade status` to see each node's previous version")
	} else if err != nil {
		return err
	}
	return a.print(u, func(w io.Writer) {
		if len(u.Steps) == 0 {
			fmt.Fprintln(w, upgradeSummary(u))
			return
		}
		a.upgradePlanPage(w, u)
	})
}

func (a *app) trustKeys(c *ucli.Context, conn *client.HTTP, args []string) error {
	if args[0] == "" {
		return showTable(a, live((*client.HTTP).ReleaseKeys), "No trusted keys found. Run `piccolo upgrade trust KEY` to add one.",
			[]string{"ID", "KEY", "FROM"}, func(k workload.ReleaseKey) []any {
				return []any{k.ID, k.Key, map[bool]string{true: "built-in", false: "upgrade trust"}[k.BuiltIn]}
			})(c, conn, nil)
	}
	lines, err := readReleaseKeys(args[0]) // validate locally, so that a private key is never sent
	if err != nil {
		return api.Invalidf("invalid key: %w", err)
	}
	var keys []workload.ReleaseKey
	for _, line := range lines {
		key, err := conn.TrustKey(c.Context, line)
		if err != nil {
			return err
		}
		keys = append(keys, key)
	}
	return a.print(keys, func(w io.Writer) {
		for _, key := range keys {
			fmt.Fprintf(w, "Releases signed by key %s are now trusted.\n", sanitize(key.ID))
		}
	})
}
