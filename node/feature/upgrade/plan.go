package upgrade

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/workload/upgradeplan"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// board is the upgrade-related state of a cluster member.
type board struct {
	topology.Node
	// progress is the node's latest reported progress.
	progress upgradeplan.UpgradeProgress
	// exclusive lists the names of the node's exclusive instances.
	exclusive []string
}

// cluster is the snapshot of cluster state on which decisions are based.
type cluster struct {
	boards []board
	// leader is the leader's node ID.
	leader string
	epoch  uint64
	now    time.Time
	// operation is the ID of a long operation that is running, if any.
	operation string
}

func (c cluster) board(id string) (board, bool) {
	if i := slices.IndexFunc(c.boards, func(b board) bool { return b.ID == id }); i >= 0 {
		return c.boards[i], true
	}
	return board{}, false
}

func (c cluster) voters() (n int) {
	for _, b := range c.boards {
		if b.Seat == topology.SeatVoter {
			n++
		}
	}
	return n
}

// refusal is the error for a request that the cluster's state does not allow.
type refusal struct{ message, hint string }

func (r refusal) Error() string        { return r.message }
func (r refusal) Hint() string         { return r.hint }
func (r refusal) Is(target error) bool { return target == topology.ErrTransition }

// plan returns the upgrade to a release. except names the nodes to skip.
func (c cluster) plan(m release.Manifest, except []string) (upgradeplan.Upgrade, error) {
	u := upgradeplan.Upgrade{
		Version:   m.Version,
		Built:     m.Time,
		State:     upgradeplan.UpgradeRunning,
		Voters:    c.voters(),
		Epoch:     c.epoch,
		StartedAt: c.now,
		Tarballs:  map[string]upgradeplan.UpgradeTarball{},
	}
	for _, name := range except {
		if !slices.ContainsFunc(c.boards, func(b board) bool { return b.Name == name }) {
			return u, topology.Invalidf("cannot exclude node %q: not found", topology.Shorten(name))
		}
	}
	for _, b := range c.boards {
		s := upgradeplan.UpgradeStep{
			Node:  b.ID,
			Name:  b.Name,
			Role:  b.Role,
			From:  b.Version,
			To:    m.Version,
			State: upgradeplan.StepSkipped,
		}
		switch {
		case b.Version == m.Version:
			s.Message = "already at this version"
		case slices.Contains(except, b.Name):
			s.Message = "excluded"
		case b.Lost() && b.Role != topology.RoleMaster:
			s.Message = lostMessage
			if b.Format < topology.OldestFormat {
				s.Message = "node lost, and older than version 1.0: install the release there with install.sh"
			}
		case b.Format < topology.OldestFormat:
			return u, topology.Compatible(b.Name, b.Format)
		case b.Format < m.OldestFormat:
			return u, refusal{
				message: fmt.Sprintf("%s on %s is too old to be upgraded to %s directly", b.Version, b.Name, m.Version),
				hint:    "upgrade to an intermediate release first",
			}
		default:
			arch, t, err := tarballFor(m, b.Node)
			if err != nil {
				return u, err
			}
			s.State = upgradeplan.StepWaiting
			s.Arch = arch
			s.Restarts = b.exclusive
			u.Tarballs[arch] = upgradeplan.UpgradeTarball{Digest: t.Digest, Size: t.Size, UnpackedSize: t.UnpackedSize}
		}
		u.Steps = append(u.Steps, s)
	}
	c.sort(u.Steps)
	return u, nil
}

const lostMessage = "node lost: run the command again when it is back"

// tarballFor returns the tarball for the architecture of the node's current binary.
func tarballFor(m release.Manifest, n topology.Node) (string, release.Tarball, error) {
	arch := n.Platform.Arch + n.Platform.Variant
	t, ok := m.Tarballs[arch]
	if !ok {
		return "", t, refusal{
			message: fmt.Sprintf("release %s has no tarball for %s, which %s needs", m.Version, arch, n.Name),
			hint: "run `make release` to build all architectures, " +
				"or skip the node with `--except " + n.Name + "`",
		}
	}
	return arch, t, nil
}

// sort chooses the canary and orders the steps by rank. Skipped steps come last.
func (c cluster) sort(steps []upgradeplan.UpgradeStep) {
	// The canary is the sub with the fewest exclusive instances.
	lean.SortFunc(steps, func(a, b upgradeplan.UpgradeStep) int {
		return cmp.Or(cmp.Compare(len(a.Restarts), len(b.Restarts)), strings.Compare(a.Name, b.Name))
	})
	trial := ""
	if i := slices.IndexFunc(steps, func(s upgradeplan.UpgradeStep) bool {
		return s.State == upgradeplan.StepWaiting && s.Role == topology.RoleSub
	}); i >= 0 {
		trial = steps[i].Node
	}
	rank := func(s upgradeplan.UpgradeStep) int {
		if s.State != upgradeplan.StepWaiting {
			return math.MaxInt
		}
		return upgradeplan.UpgradeRank(s.Role, s.Node == trial, s.Node == c.leader)
	}
	lean.SortStableFunc(steps, func(a, b upgradeplan.UpgradeStep) int { return cmp.Compare(rank(a), rank(b)) })
}

// continuing merges the completed steps of an earlier upgrade to the same version into u, so that a rollback includes
// them.
func continuing(u, earlier upgradeplan.Upgrade) upgradeplan.Upgrade {
	if earlier.Back || earlier.Version != u.Version {
		return u
	}
	rest := slices.Clone(u.Steps)
	u.Steps = nil
	u.NewStore = u.NewStore || earlier.NewStore
	for _, old := range earlier.Steps {
		i := slices.IndexFunc(rest, func(s upgradeplan.UpgradeStep) bool { return s.Node == old.Node && s.From == s.To })
		if i >= 0 && old.From != old.To {
			old.State = upgradeplan.StepDone
			old.Message = ""
			u.Steps = append(u.Steps, old)
			rest = slices.Delete(rest, i, i+1)
		}
	}
	u.Steps = append(u.Steps, rest...)
	return u
}

// planBack returns a rollback of the completed steps of u, in reverse order. If u is itself a rollback, it repeats the
// incomplete steps.
func (c cluster) planBack(u upgradeplan.Upgrade) (upgradeplan.Upgrade, error) {
	back := upgradeplan.Upgrade{
		Version:   u.Version,
		Back:      true,
		State:     upgradeplan.UpgradeRunning,
		Gate:      u.Gate,
		Voters:    c.voters(),
		Epoch:     c.epoch,
		StartedAt: c.now,
		Steps:     []upgradeplan.UpgradeStep{},
	}
	for _, s := range u.Steps {
		earlier := s.From
		if u.Back {
			earlier = s.To
		}
		if b, ok := c.board(s.Node); ok && b.Version == u.Version && earlier != u.Version {
			back.Steps = append(back.Steps, upgradeplan.UpgradeStep{
				Node:     b.ID,
				Name:     b.Name,
				Role:     b.Role,
				From:     u.Version,
				To:       earlier,
				Restarts: b.exclusive,
				State:    upgradeplan.StepWaiting,
			})
		}
	}
	if !u.Back {
		slices.Reverse(back.Steps)
	}
	changesMaster := func(s upgradeplan.UpgradeStep) bool { return s.Role == topology.RoleMaster }
	if c.operation != "" && slices.ContainsFunc(back.Steps, changesMaster) {
		return u, refusal{
			message: "operation " + c.operation + " is running, and the older release may be unable to finish it",
			hint:    "run `piccolo operation watch " + c.operation + "` to wait for its end, or cancel it",
		}
	}
	masterOnOtherVersion := func(b board) bool { return b.Role == topology.RoleMaster && b.Version != u.Version }
	if u.NewStore && !slices.ContainsFunc(c.boards, masterOnOtherVersion) {
		return u, refusal{
			message: "all masters use the etcd version of " + u.Version +
				", whose data the older release may be unable to read",
			hint: "install the older release manually, " +
				"then run `piccolo backup restore` with a backup from before the upgrade",
		}
	}
	return back, nil
}

// orderID returns an ID that is unique to each attempt of each upgrade.
func orderID(u upgradeplan.Upgrade, s upgradeplan.UpgradeStep) string {
	return fmt.Sprintf("%s-%d", u.ID, s.Attempt)
}

// order returns the upgrade order for a node's plan, or nil.
func order(u upgradeplan.Upgrade, n topology.Node) *upgradeplan.UpgradeOrder {
	if u.State == upgradeplan.UpgradeDone {
		return nil
	}
	var o upgradeplan.UpgradeOrder
	i := slices.IndexFunc(u.Steps, func(s upgradeplan.UpgradeStep) bool {
		return s.Node == n.ID && s.State != upgradeplan.StepSkipped
	})
	if i >= 0 {
		s := u.Steps[i]
		o = upgradeplan.UpgradeOrder{
			ID:      orderID(u, s),
			Version: s.To,
			Built:   u.Built,
			Tarball: u.Tarballs[s.Arch],
			Gate:    u.Gate,
			Epoch:   u.Epoch,
			Install: s.State == upgradeplan.StepInstalling,
		}
	}
	if n.Role == topology.RoleMaster {
		for _, arch := range slices.Sorted(maps.Keys(u.Tarballs)) {
			o.Serve = append(o.Serve, u.Tarballs[arch].Digest)
		}
	}
	if o.ID == "" && len(o.Serve) == 0 {
		return nil
	}
	return &o
}
