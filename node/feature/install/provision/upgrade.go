package provision

import (
	"cmp"
	"context"
	_ "embed" // the script
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
)

//go:embed upgrade.sh
var upgradeScript string

// upgradeTimeout allows for a slow copy followed by the longest upgrade gate.
const upgradeTimeout = 3 * time.Hour

// Upgraded describes a node that Upgrade has upgraded, or would upgrade in a dry run.
type Upgraded struct {
	Address string        `json:"address"`
	Name    string        `json:"name"`
	Role    topology.Role `json:"role"`
	From    string        `json:"from"`
	To      string        `json:"to"`
}

// Upgrade installs o.Release on nodes, one at a time and in rolling upgrade order.
// It runs `piccolo upgrade board` with the given flags on each node. Unlike Run, it stops at the first failure.
func Upgrade(ctx context.Context, o Options, flags []string) ([]Upgraded, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	r, boards, closeAll, err := newRun(o)
	if err != nil {
		return nil, err
	}
	defer closeAll()
	r.inspect(ctx, boards)
	for _, b := range boards {
		if err := r.assessUpgrade(b, boards[0]); err != nil {
			return nil, during(b.Address, err)
		}
	}
	done := []Upgraded{}
	todo := slices.DeleteFunc(slices.Clone(boards), func(b *target) bool { return b.work.arch == "" })
	for trial := len(todo) == len(boards); len(todo) > 0; trial = false {
		leader, err := r.awaitMasters(ctx, boards)
		if err != nil {
			return done, err
		}
		rank := func(b *target) int {
			m := b.member()
			return upgradeplan.UpgradeRank(m.Role, trial, m.Name == leader || m.ID == leader)
		}
		b := slices.MinFunc(todo, func(a, b *target) int { return cmp.Compare(rank(a), rank(b)) })
		todo = slices.DeleteFunc(todo, func(other *target) bool { return other == b })
		if !o.DryRun {
			if err := r.upgrade(ctx, b, flags); err != nil {
				return done, during(b.Address, err)
			}
		}
		done = append(done, Upgraded{
			Address: b.Address,
			Name:    b.member().Name,
			Role:    b.member().Role,
			From:    b.facts.program.Version,
			To:      o.Release.Manifest.Version,
		})
	}
	return done, nil
}

// assessUpgrade selects the tarball for a board, or none if it already runs the version. An error aborts the whole
// upgrade.
func (r *run) assessUpgrade(b, first *target) (err error) {
	m := r.opts.Release.Manifest
	switch {
	case b.err != nil:
		return b.err
	case b.member() == nil:
		return api.Conflictf("the board is not in a cluster").WithHint("run `piccolo node add` to install it")
	case b.facts.upgrading:
		return api.Conflictf("an upgrade of the board is in progress").
			WithHint("wait a few minutes for it to finish, then rerun the command")
	case b.member().ClusterID != first.member().ClusterID:
		return api.Conflictf("the board belongs to a different cluster than %s", first.Address).
			WithHint("upgrade one cluster at a time")
	}
	if _, err := assess(b.Address, b.facts, m); err != nil || b.facts.program.Version == m.Version {
		return err
	}
	if b.work.arch, err = chooseTarball(b.facts, m); err != nil {
		return err
	}
	if r.tarballs[b.work.arch], err = r.opts.Release.Check(b.work.arch); err != nil {
		return api.Invalidf("%w", err)
	}
	t := m.Tarballs[b.work.arch]
	return checkSpace(b.facts, t.Size+3*t.UnpackedSize) // the watcher, the unpacked files and the installed files
}

// awaitMasters waits until all masters are available and returns the leader. It queries a master if one is listed.
func (r *run) awaitMasters(ctx context.Context, boards []*target) (leader string, err error) {
	isMaster := func(b *target) bool { return b.member().Role == topology.RoleMaster }
	b := boards[max(0, slices.IndexFunc(boards, isMaster))]
	leader, err = backoff.Retry(ctx, func() (string, error) {
		var nodes []topology.Node
		var status api.Status
		if err := cmp.Or(b.shell.ask(ctx, piccolo("node", "ls"), &nodes), b.shell.ask(ctx, piccolo("status"), &status)); err != nil {
			return "", during("list the masters through "+b.Address, err)
		}
		for _, n := range nodes {
			installed := func(b *target) bool { return b.member().ID == n.ID && b.facts.program.Version == n.Version }
			if err := topology.Compatible(n.Name, n.Format); err != nil && slices.ContainsFunc(boards, installed) {
				return "", backoff.Permanent(err)
			}
			seated := n.Seat == topology.SeatVoter || n.Seat == topology.SeatStandby
			if n.Role == topology.RoleMaster && (n.Lost() || !seated) {
				return "", api.Unavailablef("master %s is unavailable", n.Name).
					WithHint("rerun the command when the master is available")
			}
		}
		return status.Self.Leader, nil
	}, backoff.WithBackOff(backoff.NewConstantBackOff(time.Second)), backoff.WithMaxElapsedTime(readyTimeout))
	return leader, backoff.LastError(err)
}

func (r *run) upgrade(ctx context.Context, b *target, flags []string) error {
	set := r.opts.Release
	r.step(b, fmt.Sprintf("install piccolo %s and monitor it", set.Manifest.Version))
	file, err := os.Open(r.tarballs[b.work.arch])
	if err != nil {
		return err
	}
	defer file.Close()
	args := append([]string{set.Manifest.Tarballs[b.work.arch].File, string(set.Raw), string(set.Signature)}, flags...)
	install := script{text: upgradeScript, args: args, stdin: file, timeout: upgradeTimeout}
	if _, err := b.shell.do(ctx, install); err != nil {
		return err
	}
	r.step(b, "runs "+set.Manifest.Version)
	return nil
}
