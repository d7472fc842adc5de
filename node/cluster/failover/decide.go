package failover

import (
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
)

const (
	// StandbyTimeout is how long a sole voter with a damaged store waits for its standby, which may have newer data.
	StandbyTimeout = 20 * time.Second
	// RebuildPause is the interval between attempts to rebuild the store. Each attempt restarts all of the node's
	// components.
	RebuildPause = 30 * time.Second
)

// Facts is what a master knows about itself and the other masters.
type Facts struct {
	// Damage is set if the store is unusable, and Full if the disk has no space for it. Each holds the reason.
	Damage, Full string
	// Epoch is the newest known epoch. StoreEpoch is the epoch of the local store.
	Epoch      workload.Epoch
	StoreEpoch uint64
	// Others lists all other masters. Answers holds the status of those that responded.
	Others  []string
	Answers []Answer
	// Left is the data that can be recovered from a damaged store.
	Left Left
	// Joining is true if the master was added to the store but never received the data.
	Joining bool
	// Waited is how long the master has run without its store. Failed is true if a rebuild failed in that time.
	Waited time.Duration
	Failed bool
	// Away is true if the master runs without its store, and Majority if its store has a quorum. Disputed is true if
	// other masters lead an epoch that began while they were cut off from this one; only the user can resolve that.
	Away, Majority, Disputed bool
}

// Answer is the status reported by another master.
type Answer struct {
	Address  string
	Epoch    workload.Epoch
	Revision int64
	// Leads is true if that master has a quorum.
	Leads bool
}

// Left describes the data that can be recovered from a damaged store.
type Left struct {
	// Source is where the data was found, or empty if there is none.
	Source   string
	Revision int64
	// Lost describes what is missing.
	Lost string
	// OnlyVoter is true if this master was the only voter when the data was written.
	OnlyVoter bool
}

func (l Left) String() string {
	if l.Source == "" {
		return "this node has no readable data (lost: " + l.Lost + ")"
	}
	return fmt.Sprintf("this node can recover revision %d from its %s (lost: %s)", l.Revision, l.Source, l.Lost)
}

// Action is what a master does next.
type Action string

const (
	// Use means using the local store.
	Use Action = "use"
	// Follow means replicating the data from the masters that have a quorum.
	Follow Action = "follow"
	// Rebuild means rebuilding the store from local data in a new epoch.
	Rebuild Action = "rebuild"
	// Wait means deciding again later.
	Wait Action = "wait"
)

// Decision is an action with a human-readable reason.
type Decision struct {
	Action Action
	Reason string
}

func wait(format string, args ...any) Decision {
	return Decision{Action: Wait, Reason: fmt.Sprintf(format, args...)}
}

// Leaders returns the addresses of the masters that have a quorum in an epoch that this master may follow.
func (f Facts) Leaders() (addresses []string) {
	for _, a := range f.Answers {
		if a.Leads && !f.Epoch.Newer(a.Epoch) && !f.Epoch.Rival(a.Epoch) {
			addresses = append(addresses, a.Address)
		}
	}
	return addresses
}

// Obstacle returns the reason the master may not use its store, or "" if it may.
func (f Facts) Obstacle() string {
	switch {
	case f.Damage != "":
		return "its store cannot be used: " + f.Damage
	case f.outdated():
		return fmt.Sprintf("epoch %s began without this master (%s), and its store is from epoch %d",
			f.Epoch, f.Epoch.Reason, max(f.StoreEpoch, 1))
	case f.Full != "" && len(f.Leaders()) > 0: // their writes are replicated here and would crash etcd
		return f.Full
	}
	return ""
}

func (f Facts) outdated() bool { return max(f.StoreEpoch, 1) < f.Epoch.Known().Number }

// Decide returns the master's next action. Following masters that have a quorum takes priority over local data, because
// only they can guarantee that nothing is lost.
func (f Facts) Decide() Decision {
	switch {
	case f.Obstacle() == "":
		return Decision{Action: Use}
	case f.Damage == "" && !f.outdated():
		return wait("%s", f.Full)
	case len(f.Leaders()) > 0:
		return Decision{
			Action: Follow,
			Reason: "other masters have a quorum: " + strings.Join(f.Leaders(), ", "),
		}
	case f.outdated():
		return wait("cannot reach a master with a quorum in epoch %s; "+
			"if those masters are lost, run `piccolo recover` to make this node the master with the data from epoch %d",
			f.Epoch, max(f.StoreEpoch, 1))
	}
	return f.alone()
}

// alone decides for a damaged store when no master has a quorum. It rebuilds automatically only if no other master can
// have newer data: this master was the only voter, and its standby, if any, does not respond.
func (f Facts) alone() Decision {
	others := strings.Join(f.Others, ", ")
	if f.Joining {
		return wait("waiting to rejoin the masters at %s: "+
			"if they are lost, run `piccolo recover` on a master that has their data", others)
	}
	for _, a := range f.Answers {
		if a.Revision > f.Left.Revision && len(f.Others) == 1 && (f.Left.OnlyVoter || f.Left.Source == "") {
			return wait("%s; the master at %s has revision %d and will take over if it is the standby; "+
				"otherwise run `piccolo recover` there", f.Left, a.Address, a.Revision)
		}
	}
	switch {
	case f.Left.Source == "" && others == "":
		return wait("lost %s; restore a backup: see /usr/local/share/piccolo/docs/recovery.md", f.Left.Lost)
	case f.Left.Source == "":
		return wait("lost %s; waiting for the other masters at %s: "+
			"if none of them becomes the leader, run `piccolo recover` on one that still has its data",
			f.Left.Lost, others)
	case len(f.Others) > 1 || !f.Left.OnlyVoter:
		return wait("waiting for the other masters at %s; "+
			"%s: if those masters are lost, run `piccolo recover` to use that data", others, f.Left)
	case len(f.Others) == 1 && len(f.Answers) == 0 && f.Waited < StandbyTimeout:
		return wait("waiting %s for the standby at %s, which may have newer data; %s", StandbyTimeout, others, f.Left)
	case f.Failed && f.Waited < RebuildPause:
		return wait("cannot rebuild the store from the remaining data; retrying every %s", RebuildPause)
	}
	return Decision{Action: Rebuild, Reason: f.Left.String()}
}

// Refusal holds the reason for refusing an operation and a hint. The zero value means that the operation is allowed.
type Refusal struct{ Reason, Hint string }

// RecoveryRefusal returns why the user may not start a new epoch on this master: either recovery is unnecessary or no
// local data remains.
func (f Facts) RecoveryRefusal() Refusal {
	if !f.Away && f.Majority && !f.Disputed {
		return Refusal{
			Reason: "the masters have a quorum, so there is nothing to recover",
			Hint: "run `piccolo status` to list the masters, " +
				"and `piccolo node rm` to remove one that is permanently lost",
		}
	}
	for _, a := range f.Answers {
		switch {
		case !a.Leads:
		case f.Away:
			return Refusal{
				Reason: "the master at " + a.Address + " has a quorum, and this node will rejoin it automatically",
				Hint:   "run `piccolo status` on this node to see the progress",
			}
		case a.Epoch.Newer(f.Epoch), !f.Disputed && !f.Epoch.Rival(a.Epoch):
			return Refusal{
				Reason: "the master at " + a.Address + " is reachable and has a quorum; " +
					"only this node's store is cut off from it",
				Hint: "check that the etcd port (2380 by default) is open between the masters",
			}
		}
	}
	if f.Away && f.Left.Source == "" {
		return Refusal{
			Reason: "no copy of the data remains on this node; lost: " + f.Left.Lost,
			Hint:   "run it on another surviving master; if there is none, restore a backup on a new board",
		}
	}
	return Refusal{}
}
