package failover

import (
	"fmt"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
)

const (
	// StandbyPatience is how long the only voter, whose files are damaged, waits for its standby: that may know more
	// than what is left here.
	StandbyPatience = 20 * time.Second
	// RebuildPause lies between two tries to make a new store from what is left. Each one starts all parts of the node
	// again.
	RebuildPause = 30 * time.Second
)

// Facts are what a master knows of itself and of the others.
type Facts struct {
	// Damage says why its store cannot be used, and Full that the disk has no space for it; empty for neither.
	Damage, Full string
	// Epoch is the newest that is known, and StoreEpoch that of its store.
	Epoch      workload.Epoch
	StoreEpoch uint64
	// Others are all other masters that there are, and Answers how those stand that have answered.
	Others  []string
	Answers []Answer
	// Left is what can still be read of damaged files.
	Left Left
	// Joining: it has been given a seat, and never had the others' data.
	Joining bool
	// Waited is for how long it has been without its store, and Failed that a new one could not be made meanwhile.
	Waited time.Duration
	Failed bool
	// Away: it runs without its store. Majority: a majority of the masters answers its store. Disputed: others
	// lead in an epoch that has begun while they did not hear this one, so that only a person can decide.
	Away, Majority, Disputed bool
}

// Answer is of another master.
type Answer struct {
	Address  string
	Epoch    workload.Epoch
	Revision int64
	// Leads: a majority of the masters answers it.
	Leads bool
}

// Left is what can still be read of a damaged store.
type Left struct {
	// Source is where it was found, empty for nothing.
	Source   string
	Revision int64
	// Lost says what is missing.
	Lost string
	// OnlyVoter: nobody else had a vote when this was written.
	OnlyVoter bool
}

func (l Left) String() string {
	if l.Source == "" {
		return "nothing can be read on this board (" + l.Lost + ")"
	}
	return fmt.Sprintf("left on this board is revision %d, from its %s (lost: %s)", l.Revision, l.Source, l.Lost)
}

// Action is what a master does next.
type Action string

const (
	// Use its store.
	Use Action = "use"
	// Follow the masters that lead, with their data.
	Follow Action = "follow"
	// Rebuild the store from what is left, in a new epoch.
	Rebuild Action = "rebuild"
	// Wait, and look again.
	Wait Action = "wait"
)

// Decision is an action and why, in words for people.
type Decision struct {
	Action Action
	Reason string
}

func wait(format string, args ...any) Decision { return Decision{Wait, fmt.Sprintf(format, args...)} }

// Leaders are the masters that lead in an epoch that this one may follow.
func (f Facts) Leaders() (addresses []string) {
	for _, a := range f.Answers {
		if a.Leads && !f.Epoch.Newer(a.Epoch) && !f.Epoch.Rival(a.Epoch) {
			addresses = append(addresses, a.Address)
		}
	}
	return addresses
}

// Obstacle says why a master may not use its store, or nothing if it may.
func (f Facts) Obstacle() string {
	switch {
	case f.Damage != "":
		return "its store cannot be used: " + f.Damage
	case f.outdated():
		return fmt.Sprintf("epoch %s of the cluster's history has begun without it (%s), its own store is of epoch %d", f.Epoch, f.Epoch.Reason, max(f.StoreEpoch, 1))
	case f.Full != "" && len(f.Leaders()) > 0: // what they write comes here, too, and would end etcd
		return f.Full
	}
	return ""
}

func (f Facts) outdated() bool { return max(f.StoreEpoch, 1) < f.Epoch.Known().Number }

// Decide says what a master does next. Masters that lead come first, whatever is left here: nobody else can know that
// nothing is lost.
func (f Facts) Decide() Decision {
	switch {
	case f.Obstacle() == "":
		return Decision{Action: Use}
	case f.Damage == "" && !f.outdated():
		return wait("%s", f.Full)
	case len(f.Leaders()) > 0:
		return Decision{Follow, "others lead: " + strings.Join(f.Leaders(), ", ")}
	case f.outdated():
		return wait("no master of epoch %s that leads is reached; if they are lost, `piccolo recover` makes this node the master with the data of epoch %d", f.Epoch, max(f.StoreEpoch, 1))
	}
	return f.alone()
}

// alone is for damaged files while nobody leads. This master helps itself only if nobody else can know more: it was the
// only one that voted, and its standby, if it has one, does not answer.
func (f Facts) alone() Decision {
	others := strings.Join(f.Others, ", ")
	if f.Joining {
		return wait("waiting for the masters at %s, of whom it had a seat: if they are lost, `piccolo recover` on one that has their data", others)
	}
	for _, a := range f.Answers {
		if a.Revision > f.Left.Revision && len(f.Others) == 1 && (f.Left.OnlyVoter || f.Left.Source == "") {
			return wait("%s; the master at %s has revision %d, and takes over if it is the standby; if it does not, `piccolo recover` there", f.Left, a.Address, a.Revision)
		}
	}
	switch {
	case f.Left.Source == "" && others == "":
		return wait("%s: a backup is needed, see /usr/local/share/piccolo/docs/recovery.md", f.Left.Lost)
	case f.Left.Source == "":
		return wait("%s; waiting for the other masters at %s: if none of them leads by itself, `piccolo recover` on one that has its data", f.Left.Lost, others)
	case len(f.Others) > 1 || !f.Left.OnlyVoter:
		return wait("waiting for the other masters at %s; %s: if they are lost, `piccolo recover` takes that", others, f.Left)
	case len(f.Others) == 1 && len(f.Answers) == 0 && f.Waited < StandbyPatience:
		return wait("waiting %s for the standby at %s, which may know more; %s", StandbyPatience, others, f.Left)
	case f.Failed && f.Waited < RebuildPause:
		return wait("no new store could be made from what is left; it is tried again every %s", RebuildPause)
	}
	return Decision{Rebuild, f.Left.String()}
}

// Refusal says why something is not done, and what to do instead. The zero value refuses nothing.
type Refusal struct{ Reason, Hint string }

// RecoveryRefusal says why a person may not make this master the one of a new epoch: nothing needs to be lost, or nothing
// is left here.
func (f Facts) RecoveryRefusal() Refusal {
	if !f.Away && f.Majority && !f.Disputed {
		return Refusal{"a majority of the masters answers, so nothing is lost", "`piccolo status` shows the masters; `piccolo node rm` takes out one that is lost for good"}
	}
	for _, a := range f.Answers {
		switch {
		case !a.Leads:
		case f.Away:
			return Refusal{"the master at " + a.Address + " leads, and this node comes back through it by itself", "`piccolo status` here says how far it is"}
		case a.Epoch.Newer(f.Epoch), !f.Disputed && !f.Epoch.Rival(a.Epoch):
			return Refusal{"the master at " + a.Address + " answers and leads; only this node does not hear enough of it", "see what keeps the masters' port for etcd, 2380 by default, from working between them"}
		}
	}
	if f.Away && f.Left.Source == "" {
		return Refusal{"no copy of the data is left on this board: " + f.Left.Lost, "run it on another master that is left; if none is, restore a backup on a new board"}
	}
	return Refusal{}
}
