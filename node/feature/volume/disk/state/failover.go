package state

import "time"

// This file decides whether a disk fails over (writerIsDead), where to (chooseSuccessor), and when the successor may
// write (promoteSuccessor).

// writerIsDead reports whether the masters give up on the writer: its node was removed, it cannot serve the disk, or it
// has been lost for MoveAfter.
func (s *step) writerIsDead() bool {
	writer, member := s.Nodes[s.r.Writer]
	if !member {
		return true
	}
	if writer.Status.Failed && writer.Status.Describes(s.r.Epoch) {
		return true
	}
	return writer.Lost && s.elapsed(writer.LostFor, s.MoveAfter)
}

// Describes reports whether the status is about an epoch. A failure in an earlier epoch says nothing about a later one.
// A node that cannot open the disk reports no epoch.
func (s Status) Describes(epoch uint64) bool { return s.Epoch == epoch || s.Epoch == 0 }

// chooseSuccessor returns the copy that should replace a dead writer, or "" if none may do so now. It prefers the
// target of a move, and otherwise follows the order of the record.
func (s *step) chooseSuccessor() string {
	writer := s.Nodes[s.r.Writer]
	candidates := append([]string{s.r.Target}, s.r.Nodes()...)
	for _, id := range candidates {
		if !s.isReadyCopy(id) {
			continue
		}
		if s.mayBeClone(id) && !s.elapsed(writer.LostFor, BootTime) {
			continue // after a power cut, the writer may still boot and check this copy
		}
		return id
	}
	return ""
}

// mayBeClone reports whether a copy could be an earlier clone of its card, which only the lost writer would recognize.
func (s *step) mayBeClone(node string) bool {
	return s.Nodes[node].Status.Unconfirmed && s.Nodes[s.r.Writer].Lost
}

// promoteSuccessor takes the next step toward making the successor the writer, or gives up on it.
func (s *step) promoteSuccessor(writerDown bool) {
	r := s.r
	moving := r.Phase == Releasing && r.Grace == 0 && r.Successor == r.Target
	needed := writerDown || moving
	if !needed || !s.isReadyCopy(r.Successor) {
		r.Successor = ""
		r.Fenced = false
		return
	}

	// Until the successor has stored the record that names it, it may still acknowledge the old writer's flushes.
	stoppedAcknowledging := r.Fenced || s.Nodes[r.Successor].Status.Version == r.Version
	if !stoppedAcknowledging {
		return
	}

	// With MaxLoss, the old writer can continue for Grace without an acknowledgement.
	if r.Grace != 0 {
		if !r.Fenced {
			r.Fenced = true // this makes a new Version, so Unchanged counts from here
			return
		}
		grace := time.Duration(r.Grace + r.Grace/100) // the writer's clock may be slow
		if !s.elapsed(s.Unchanged, grace) {
			return
		}
	}

	mayLackWrites := r.Lossy || s.mayBeClone(r.Successor)
	r.Promote(r.Successor, mayLackWrites)
}
