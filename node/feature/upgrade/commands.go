package upgrade

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "upgrade", Args: "RELEASE", Usage: "upgrade all nodes to another release, one at a time",
		Help: "RELEASE is the directory of a signed release, or a tarball in it. " +
			"Nodes fetch the release from each other. " +
			"One sub is upgraded first, then the masters with the leader last, then the remaining subs. " +
			"Containers keep running, except exclusive ones. " +
			"If the new version fails on a node, that node rolls back automatically and the upgrade stops.",
		Examples: []string{
			"piccolo upgrade dist --dry-run",
			"piccolo upgrade dist",
			"piccolo upgrade status",
			"piccolo upgrade back",
		},
		Action: op.Custom(runStart),
	}, {
		Path: "upgrade status", Usage: "show the progress of the latest upgrade",
		Examples: []string{"piccolo upgrade status", "piccolo upgrade status -o json"},
		Action:   op.Custom(runStatus),
	}, {
		Path: "upgrade pause", Usage: "pause the upgrade",
		Help:   "The node that is being upgraded finishes, but no further node starts.",
		Action: op.Custom(runPause),
	}, {
		Path: "upgrade resume", Usage: "resume a paused or stopped upgrade",
		Help:   "A node that failed is retried.",
		Action: op.Custom(runResume),
	}, {
		Path: "upgrade back", Usage: "roll back the last upgrade, one node at a time",
		Help:     "Each node reinstalls its previous binary and must pass the same health checks as in an upgrade.",
		Examples: []string{"piccolo upgrade back --dry-run", "piccolo upgrade back"},
		Action:   op.Custom(runBack),
	}, {
		Path: "upgrade trust", Args: "[KEY]", Usage: "trust a release key (requires root on a master)",
		Help: "KEY is a minisign public key, a key file, or the KEYS file of a release. " +
			"Without KEY, lists the trusted keys. The keys built into the masters' binary are always trusted.",
		Examples: []string{"piccolo upgrade trust dist/KEYS", "piccolo upgrade trust"},
		Action:   op.Custom(runTrust),
	}, {
		Path: "upgrade distrust", Args: "ID", Usage: "stop trusting a release key (requires root on a master)",
		Examples: []string{"piccolo upgrade distrust 6A1F0C3E9B27D485"},
		Action: op.Done(api.DistrustKey, "distrusted", func(id string) string {
			return "Key " + id + " is no longer trusted."
		}),
	}}
}

// GateFlags are the flags of all commands that upgrade a node.
type GateFlags struct {
	Watch   topology.Duration `help:"{TIME} for which a node must stay healthy on the new version" default:"1m0s"`
	Timeout topology.Duration `help:"roll back a node that is not healthy within {TIME} of its restart" default:"2m0s"`
}

type followFlags struct {
	Detach bool `help:"do not wait for completion" short:"d"`
}

type startFlags struct {
	Release string `arg:""`
	GateFlags
	followFlags
	DryRun bool     `help:"only show the upgrade order and what would restart" flag:"dry-run"`
	Except []string `help:"skip {NODE}; may be repeated"`
}

func runStart(ctx context.Context, c op.Doer, f startFlags) (none op.Output, _ error) {
	t := op.TerminalOf(ctx)
	request := upgradeplan.UpgradeRequest{Gate: upgradeplan.UpgradeGate(f.GateFlags)}
	if err := request.Gate.Validate(); err != nil {
		return none, err
	}
	set, err := release.Open(f.Release)
	if err != nil {
		return none, api.Invalidf("%w", err)
	}
	request.Manifest = set.Raw
	request.Signature = set.Signature
	request.Except = strings.FieldsFunc(strings.Join(f.Except, ","), func(r rune) bool { return r == ',' })
	running, err := api.GetUpgrade.Call(ctx, c, op.None{})
	if err == nil && running.State == upgradeplan.UpgradeRunning && !f.DryRun {
		if running.Back || running.Version != set.Manifest.Version {
			return none, api.Conflictf("%s is in progress", running.Title()).
				WithHint("run `piccolo upgrade pause` before starting a different upgrade")
		}
		t.Note("The upgrade to " + running.Version + " is already in progress.")
		return f.follow(ctx, c, running)
	}
	u, err := api.StartUpgrade.Call(ctx, c, api.UpgradeStart{Request: request, DryRun: true})
	if isKind(err, api.KindNotFound) {
		return none, topology.Compatible("this master", 0) // only format 0 lacks the route
	} else if err != nil {
		return none, err
	}
	archs := slices.Sorted(maps.Keys(u.Tarballs))
	paths := map[string]string{}
	for _, arch := range archs {
		if paths[arch], err = set.Check(arch); err != nil {
			return none, api.Invalidf("%w", err)
		}
	}
	halted := running.State == upgradeplan.UpgradeStopped || running.State == upgradeplan.UpgradePaused
	page := planPage(t, u)
	changes, err := failoverChanges(ctx, c)
	if err != nil {
		return none, err
	}
	page.Footer = append(page.Footer, changes...)
	if f.DryRun || len(archs) == 0 && !halted {
		return page, nil
	}
	t.Show(page)
	for _, arch := range archs {
		if err := t.Upload(paths[arch], u.Tarballs[arch].Digest, u.Tarballs[arch].Size); err != nil {
			return none, fmt.Errorf("cannot upload release %s: %w", u.Version, err)
		}
	}
	if u, err = api.StartUpgrade.Call(ctx, c, api.UpgradeStart{Request: request}); err != nil {
		return none, err
	}
	return f.follow(ctx, c, u)
}

func isKind(err error, kinds ...api.Kind) bool {
	return err != nil && slices.Contains(kinds, api.Classify(err).Kind)
}

func runStatus(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	u, err := api.GetUpgrade.Call(ctx, c, op.None{})
	return statusPage(op.TerminalOf(ctx), u), err
}

func runPause(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	u, err := api.PauseUpgrade.Call(ctx, c, op.None{})
	return op.Output{Value: u, Text: summary(op.TerminalOf(ctx), u)}, err
}

func runResume(ctx context.Context, c op.Doer, f followFlags) (op.Output, error) {
	u, err := api.ResumeUpgrade.Call(ctx, c, op.None{})
	if err != nil {
		return op.Output{}, err
	}
	return f.follow(ctx, c, u)
}

type backFlags struct {
	followFlags
	DryRun bool `help:"only show the rollback order and what would restart" flag:"dry-run"`
}

func runBack(ctx context.Context, c op.Doer, f backFlags) (op.Output, error) {
	switch u, err := api.UndoUpgrade.Call(ctx, c, api.UpgradeOptions{DryRun: f.DryRun}); {
	case err != nil:
		return op.Output{}, err
	case !f.DryRun:
		return f.follow(ctx, c, u)
	case len(u.Steps) == 0:
		return op.Output{Value: u, Text: summary(op.TerminalOf(ctx), u)}, nil
	default:
		return planPage(op.TerminalOf(ctx), u), nil
	}
}

func runTrust(ctx context.Context, c op.Doer, text string) (out op.Output, _ error) {
	if text == "" {
		return op.Table(api.ListReleaseKeys, "No trusted keys found. Run `piccolo upgrade trust KEY` to add one.",
			[]string{"ID", "KEY", "FROM"}, func(k upgradeplan.ReleaseKey) []any {
				return []any{k.ID, k.Key, map[bool]string{true: "built-in", false: "upgrade trust"}[k.BuiltIn]}
			}).Run(ctx, c, &op.None{})
	}
	lines, err := release.ReadKeys(text) // validate locally, so that a private key is never sent
	if err != nil {
		return out, api.Invalidf("invalid key: %w", err)
	}
	var keys []upgradeplan.ReleaseKey
	for _, line := range lines {
		key, err := api.TrustKey.Call(ctx, c, api.TrustRequest{Key: line})
		if err != nil {
			return out, err
		}
		keys = append(keys, key)
		out.Page = append(out.Page, "Releases signed by key "+key.ID+" are now trusted.")
	}
	out.Value = keys
	return out, nil
}
