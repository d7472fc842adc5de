package store

import (
	"fmt"
	"slices"
)

// maxLearners allows one standby and one member awaiting promotion. etcd requires the same value on every member.
const maxLearners = 2

// changeKind is the type of a membership change.
type changeKind string

// These values appear in error messages.
const (
	addLearner    changeKind = "add"
	promoteMember changeKind = "promote"
	removeMember  changeKind = "remove"
	moveMember    changeKind = "move"

	displaceMember changeKind = "displace"
)

// change is a single membership change.
type change struct {
	kind    changeKind
	name    string
	address string // for addLearner and moveMember; set by complete for displaceMember
}

// complete fills in the placeholder address of a displaceMember change.
func (c change) complete(peers []Peer) change {
	i := slices.IndexFunc(peers, func(p Peer) bool { return p.Name == c.name })
	if c.kind == displaceMember && i >= 0 {
		c.address = nowhere(peers[i].Address, c.name)
	}
	return c
}

// decide checks a change against the leader's view of the members. It reports whether the change is still needed, or
// returns an error if it is not allowed now. These rules apply in addition to etcd's strict reconfiguration check:
//
//   - A majority of the voters must be reachable before and after the change.
//   - Members are added one at a time; the previous one must have started.
//   - A learner is promoted only when it has caught up. A second voter is promoted only if a third can follow
//     immediately, because two voters tolerate no failure.
//   - While a voter is unreachable, a reachable voter cannot be removed if that lowers the failure tolerance. If
//     all are reachable it can, which is how a cluster shrinks. The last voter is never removed.
//   - A reachable voter that the quorum depends on can be moved only to an address at which it was verified.
func decide(peers []Peer, c change) (needed bool, err error) {
	i := slices.IndexFunc(peers, func(p Peer) bool { return p.Name == c.name })
	switch c.kind {
	case addLearner:
		return decideAdd(peers, i, c)
	case promoteMember:
		return decidePromote(peers, i)
	case removeMember:
		return decideRemove(peers, i)
	default:
		return decideMove(peers, i, c)
	}
}

func decideAdd(peers []Peer, i int, c change) (bool, error) {
	if i >= 0 {
		if peers[i].Address != c.address {
			return false, fmt.Errorf("already a member at %s; move it instead: %w", peers[i].Address, ErrConflict)
		}
		return false, nil
	}
	if err := addressTaken(peers, c); err != nil {
		return false, err
	}
	learners := 0
	for _, p := range peers {
		if !p.Started {
			return false, fmt.Errorf("%s was added but has not started yet; start it or remove it: %w",
				p.Name, ErrChangePending)
		}
		if p.Learner {
			learners++
		}
	}
	if learners >= maxLearners {
		return false, fmt.Errorf("there are already %d learners, the limit is %d; promote or remove one: %w",
			learners, maxLearners, ErrChangePending)
	}
	err := tally(peers).risk()
	return err == nil, err
}

func decidePromote(peers []Peer, i int) (bool, error) {
	if i < 0 {
		return false, fmt.Errorf("not a member; add it first: %w", ErrNotFound)
	}
	p := peers[i]
	if !p.Learner {
		return false, nil
	}
	if !p.Started {
		return false, fmt.Errorf("member has not started yet: %w", ErrNotCaughtUp)
	}
	v := tally(peers)
	if err := v.risk(); err != nil {
		return false, err
	}
	others := slices.ContainsFunc(peers, func(o Peer) bool { return o.Learner && o.ready() && o.Name != p.Name })
	if v.voters == 1 && !others {
		return false, fmt.Errorf("with two voting masters, losing either one stops the cluster; "+
			"wait for a third to catch up, then promote both: %w", ErrQuorumAtRisk)
	}
	if !p.reachable() { // checked last because it is transient
		return false, fmt.Errorf("member is unreachable: %w", ErrNotCaughtUp)
	}
	if !p.ready() {
		return false, fmt.Errorf("member is %d log entries behind: %w", p.Health.Behind, ErrNotCaughtUp)
	}
	return true, nil // adding a healthy voter cannot lose the quorum
}

func decideRemove(peers []Peer, i int) (bool, error) {
	if i < 0 {
		return false, nil
	}
	p := peers[i]
	before := tally(peers)
	if err := before.risk(); err != nil || p.Learner {
		return err == nil, err
	}
	if before.voters == 1 {
		return false, fmt.Errorf("cannot remove the only voting master: %w", ErrQuorumAtRisk)
	}
	after := before
	after.voters--
	if p.reachable() {
		after.healthy--
	}
	missing := slices.IndexFunc(peers, func(o Peer) bool { return !o.Learner && !o.reachable() })
	if p.reachable() && missing >= 0 && after.spare() < before.spare() {
		return false, fmt.Errorf("%s is unreachable; bring it back or remove it first: %w",
			peers[missing].Name, ErrQuorumAtRisk)
	}
	return true, nil
}

func decideMove(peers []Peer, i int, c change) (bool, error) {
	if i < 0 {
		return false, fmt.Errorf("not a member: %w", ErrNotFound)
	}
	p := peers[i]
	if p.Address == c.address {
		return false, nil
	}
	if err := addressTaken(peers, c); err != nil {
		return false, err
	}
	v := tally(peers)
	if err := v.risk(); err != nil {
		return false, err
	}
	if !p.Learner && p.reachable() && !p.Leader && p.Found != c.address { // the leader needs no address to reach itself
		v.healthy--
		if v.spare() < 0 {
			return false, fmt.Errorf("member is still reachable and the others have no quorum without it: %w",
				ErrQuorumAtRisk)
		}
	}
	return true, nil
}

func addressTaken(peers []Peer, c change) error {
	for _, p := range peers {
		if p.Address == c.address && p.Name != c.name {
			return fmt.Errorf("%s is the address of %s: %w", c.address, p.Name, ErrConflict)
		}
	}
	return nil
}

// votes counts all voters and the reachable ones.
type votes struct{ voters, healthy int }

func tally(peers []Peer) (v votes) {
	for _, p := range peers {
		if p.Learner {
			continue
		}
		v.voters++
		if p.reachable() {
			v.healthy++
		}
	}
	return v
}

func (v votes) quorum() int { return v.voters/2 + 1 }

// spare returns how many more voters may fail. It is negative if there is no quorum.
func (v votes) spare() int { return v.healthy - v.quorum() }

func (v votes) risk() error {
	if v.spare() < 0 {
		return fmt.Errorf("only %d of %d voting masters are reachable, %d are required: %w",
			v.healthy, v.voters, v.quorum(), ErrQuorumAtRisk)
	}
	return nil
}
