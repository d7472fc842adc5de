package state

import (
	"maps"
	"reflect"
	"slices"
	"time"
)

const (
	// ReplaceAfter is how long a copy's node may be lost before another node gets a copy.
	ReplaceAfter = 10 * time.Minute
	// BootTime is how long the nodes of a disk wait for each other after a power cut, so that each can check the other.
	BootTime = 30 * time.Second
	// KeepHistory is how long a former copy keeps its history.
	KeepHistory = 7 * 24 * time.Hour
)

// Facts is what the leader knows when it decides about a disk.
type Facts struct {
	// Cluster is the number of the cluster's epoch.
	Cluster uint64
	Now     time.Time
	// Nodes holds the cluster's nodes by ID. A node that is missing has been removed.
	Nodes map[string]Node
	// Unchanged is how long this leader has seen the record's current Version.
	Unchanged time.Duration
	// MoveAfter is how long the writer must be lost before a failover.
	MoveAfter time.Duration
	// Copies is the number of copies wanted. Spare lists the nodes that could take one, best first.
	Copies int
	Spare  []string
	// Filled means that the writer has created the volumes' directories. InUse means that a container
	// may be using them.
	Filled, InUse bool
}

// Node is what the leader knows about one node.
type Node struct {
	Lost    bool
	LostFor time.Duration
	// Status is the zero value if the node reports nothing about the disk.
	Status Status
}

// reachable reports whether a node is a member of the cluster and is not lost.
func (f Facts) reachable(id string) bool {
	n, ok := f.Nodes[id]
	return ok && !n.Lost
}

// New returns the first record of a disk. Step adds the copies.
func New(r Record, cluster uint64) Record {
	r.Version = cluster<<clusterShift + 1
	r.Epoch = r.Version
	r.Phase = Creating
	return r
}

// Verified reports whether r was written in the cluster's current epoch. If not, the nodes may have a newer record.
func (r Record) Verified(cluster uint64) bool {
	return r.Asking == 0 && r.Version>>clusterShift >= cluster
}

// Edit returns r as changed by change, with the next Version if anything differs. r must be verified.
func (r Record) Edit(change func(*Record)) Record {
	next := r
	next.Copies = slices.Clone(r.Copies)
	next.Former = slices.Clone(r.Former)
	next.Expires = maps.Clone(r.Expires)
	change(&next)
	if next.Phase != Releasing {
		next.Grace = max(next.Grace, next.MaxLoss)
		next.Lossy = next.Lossy || next.MaxLoss > 0
	}
	if !reflect.DeepEqual(next, r) {
		next.Version++
	}
	return next
}

// Promote starts a new epoch with node as the writer. It is for use inside Edit. forked must be true unless node is
// known to have every acknowledged write.
func (r *Record) Promote(node string, forked bool) {
	nodes := r.Nodes()
	r.Epoch = r.Version + 1
	r.Writer = node
	r.Phase = Serving
	r.Copies = nil
	r.Successor = ""
	r.Fenced = false
	r.Grace = 0
	r.Lossy = false
	r.Stopping = false
	r.reinstate(node)
	for _, id := range nodes {
		if id != node {
			r.addCopy(id)
		}
	}
	r.Restore = ""
	r.Run = 0
	if forked {
		r.Forked = r.Epoch
	}
}

// CancelMove calls off the move. If its target was added for it, that copy is the first to be deleted, because the
// others have the history. It is for use inside Edit.
func (r *Record) CancelMove(added bool) {
	if c, ok := r.Copy(r.Target); ok && added {
		r.Copies = slices.Insert(slices.DeleteFunc(r.Copies, func(o Copy) bool { return o == c }), 0, c)
	}
	r.Target = ""
}

// Readmit makes a copy of a node that has files of the disk, although the record does not name it. If the disk then has
// too many, that copy is the first to be retired. It is for use inside Edit.
func (r *Record) Readmit(node string) {
	r.Copies = slices.Insert(r.Copies, 0, Copy{Node: node, Released: r.Version})
}

// reinstate keeps a former copy from deleting its files.
func (r *Record) reinstate(node string) {
	r.Former = slices.DeleteFunc(r.Former, func(id string) bool { return id == node })
	delete(r.Expires, node)
}

func (r *Record) addCopy(node string) {
	r.reinstate(node)
	r.Copies = append(r.Copies, Copy{Node: node, Released: r.Version})
}

// MayTakeOver reports whether node has an image that could become the writer's.
func MayTakeOver(r Record, f Facts, node string) bool {
	s := f.Nodes[node].Status
	hasImage := f.reachable(node) && s.Usable
	if !r.Verified(f.Cluster) {
		return hasImage && s.Promised == f.Cluster && newestRecord(r, f).Phase != Creating
	}
	return hasImage && r.Phase != Creating && slices.Contains(r.Nodes(), node)
}

// Takeover returns the record in which node is the writer, whatever writes it lacks. It needs the user's consent.
func Takeover(r Record, f Facts, node string) Record {
	if !r.Verified(f.Cluster) {
		r = markVerified(newestRecord(r, f), f.Cluster)
	}
	return r.Edit(func(r *Record) {
		r.Promote(node, true)
		r.Target = ""
	})
}

// Step returns the next record, which equals r if there is nothing to do, and the time after which the leader must look
// again even if no fact changes, or 0.
func Step(r Record, f Facts) (Record, time.Duration) {
	if !r.Verified(f.Cluster) {
		return collectRecords(r, f), 0
	}
	s := step{Facts: f}
	next := r.Edit(func(r *Record) {
		s.r = r
		s.run()
	})
	return next, s.again
}

// newestRecord returns the newest among r and the records that nodes have sent in this cluster epoch.
func newestRecord(r Record, f Facts) Record {
	for _, n := range f.Nodes {
		if s := n.Status; s.Promised == f.Cluster && s.Record != nil && s.Record.Version > r.Version {
			r = *s.Record
		}
	}
	return r
}

// Unheard returns the nodes whose records restored masters still need. Any of them may have become the writer.
func Unheard(r Record, f Facts) []string {
	nodes := r.Nodes()
	switch stored := f.Nodes[r.Writer].Status.Record; {
	case stored == nil:
	case stored.Writer == "": // the disk may have moved on, and the writer deleted its copy
		nodes = slices.Collect(maps.Keys(f.Nodes))
	default: // the writer may never have received r
		nodes = append(nodes, stored.Nodes()...)
	}
	slices.Sort(nodes)
	answered := func(id string) bool { return f.Nodes[id].Status.Promised == f.Cluster }
	return slices.DeleteFunc(slices.Compact(nodes), answered)
}

// collectRecords is the step of restored masters. It adopts the newest record that a node has sent, and keeps asking
// until all have answered. Acting earlier could give the disk a second writer.
func collectRecords(r Record, f Facts) Record {
	r = newestRecord(r, f)
	r.Asking = f.Cluster
	if len(Unheard(r, f)) > 0 {
		return r
	}
	return markVerified(r, f.Cluster)
}

// markVerified ends the asking, and gives r a Version in the cluster's current epoch, so that the nodes apply it.
func markVerified(r Record, cluster uint64) Record {
	r.Asking = 0
	r.Version = max(r.Version+1, cluster<<clusterShift)
	return r
}

// step changes a verified record. Version is still that of the stored record.
type step struct {
	Facts
	r     *Record
	again time.Duration
}

// elapsed reports whether have has reached need. If not, it asks for another step at that time.
func (s *step) elapsed(have, need time.Duration) bool {
	left := need - have
	soonest := s.again == 0 || left < s.again
	if left > 0 && soonest {
		s.again = left
	}
	return have >= need
}

// run continues a failover or a move that has a successor, starts a failover, or maintains the disk. While the writer
// is lost but not yet dead, it only updates which copies are current.
func (s *step) run() {
	r := s.r
	s.markCurrentCopies()
	writer := s.Nodes[r.Writer]
	dead := s.writerIsDead()
	switch {
	case r.Successor != "":
		s.promoteSuccessor(dead || writer.Lost)
	case dead && r.Phase != Creating:
		r.Successor = s.chooseSuccessor()
	case !dead && !writer.Lost:
		s.maintain(writer.Status)
	}
}

// markCurrentCopies decides from the nodes' reports which copies have every acknowledged write.
func (s *step) markCurrentCopies() {
	for i, c := range s.r.Copies {
		status := s.Nodes[c.Node].Status
		holdsTicket := status.Holds > c.Released
		earlierClone := status.Run != 0 && status.Run < c.Run
		c.Current = holdsTicket && !earlierClone
		if c.Current {
			c.Run = status.Run
		}
		s.r.Copies[i] = c
	}
}

// maintain manages the copies and the phase of a disk whose writer is available.
func (s *step) maintain(writer Status) {
	r := s.r
	applied := writer.Version == r.Version
	if applied {
		r.Grace = r.MaxLoss
		r.Run = writer.Run
	}
	// A writer with another run may be a clone. It finds that out when it applies the record.
	if r.Run == writer.Run {
		s.releaseSilentCopies(writer.Links)
	}
	s.updateCopyList()
	s.advancePhase(writer, applied)
	if applied && writer.Mounted {
		s.retireSurplusCopy()
	}
}

// isReadyCopy reports whether node is a current copy that can be reached.
func (s *step) isReadyCopy(node string) bool {
	c, _ := s.r.Copy(node)
	return c.Current && s.reachable(node)
}

// releaseSilentCopies lets the writer continue without its silent copies.
func (s *step) releaseSilentCopies(links []Link) {
	for i, c := range s.r.Copies {
		asksForRelease := func(l Link) bool { return l.Node == c.Node && l.Silent && l.Ticket > c.Released }
		if slices.ContainsFunc(links, asksForRelease) {
			s.r.Copies[i] = Copy{Node: c.Node, Released: s.r.Version}
		}
	}
}

// updateCopyList adds copies, and drops removed nodes. A lost copy stays in the record, because it may have writes that
// must be kept when it returns.
func (s *step) updateCopyList() {
	r := s.r
	r.Copies = slices.DeleteFunc(r.Copies, func(c Copy) bool {
		_, member := s.Nodes[c.Node]
		return !member
	})

	// A former copy keeps its history until that expires, and leaves the record once it has deleted its files.
	maps.DeleteFunc(r.Expires, func(id string, at int64) bool {
		_, member := s.Nodes[id]
		return !member || s.elapsed(0, time.Unix(at, 0).Sub(s.Now))
	})
	hasDeletedCopy := func(id string) bool { return s.Nodes[id].Status.ID == "" && !r.Retired(id) }
	r.Former = slices.DeleteFunc(r.Former, hasDeletedCopy)

	// The target of a move needs a copy, even if the disk has enough of them.
	if _, ok := r.Copy(r.Target); !ok && s.reachable(r.Target) && r.Target != r.Writer {
		r.addCopy(r.Target)
	}
	for _, id := range s.Spare {
		if s.missingCopies() > 0 && !slices.Contains(r.Nodes(), id) && !r.Deleting(id) {
			r.addCopy(id)
		}
	}
}

// Missing returns the number of copies that the disk needs on nodes from Spare, and when that number will rise.
func Missing(r Record, f Facts) (int, time.Duration) {
	s := step{Facts: f, r: &r}
	n := s.missingCopies()
	return n, s.again
}

// missingCopies returns how many more copies the disk needs. It is negative if there are too many.
func (s *step) missingCopies() int {
	n := s.Copies
	for _, c := range s.r.Copies {
		if !s.needsReplacement(c) {
			n--
		}
	}
	return n
}

// needsReplacement reports whether a copy no longer counts toward the wanted number.
func (s *step) needsReplacement(c Copy) bool {
	node, member := s.Nodes[c.Node]
	failing := !c.Current && node.Status.Problem != ""
	lostBeforeRestore := s.r.Restore != "" && node.Lost && node.Status.Epoch != s.r.Epoch
	if !member || failing || lostBeforeRestore {
		return true
	}
	return node.Lost && s.elapsed(node.LostFor, ReplaceAfter)
}

// surplusCopy returns the index of the copy that may be deleted, if there is one. Only the first candidate is
// considered, and only while enough other copies are current.
func (s *step) surplusCopy() (index int, ok bool) {
	r := s.r
	if r.Target != "" { // a move may need the extra copy
		return 0, false
	}
	index = slices.IndexFunc(r.Copies, func(c Copy) bool {
		status := s.Nodes[c.Node].Status
		stuckInOtherEpoch := status.Epoch != r.Epoch && status.Problem != ""
		return s.reachable(c.Node) && !status.Keeps && !stuckInOtherEpoch
	})
	if index < 0 {
		return 0, false
	}
	// A node learns only from this epoch's record whether it has writes that it must keep as a snapshot.
	candidate := s.Nodes[r.Copies[index].Node]
	if candidate.Status.Epoch != r.Epoch {
		return 0, false
	}
	othersReady := 0
	for i, c := range r.Copies {
		if i != index && s.isReadyCopy(c.Node) {
			othersReady++
		}
	}
	return index, othersReady >= s.Copies
}

// retireSurplusCopy makes a surplus copy a former one, which keeps its history for KeepHistory.
func (s *step) retireSurplusCopy() {
	i, ok := s.surplusCopy()
	if !ok {
		return
	}
	r := s.r
	node := r.Copies[i].Node
	if r.Expires == nil {
		r.Expires = map[string]int64{}
	}
	r.Expires[node] = s.Now.Add(KeepHistory).Unix()
	r.Copies = slices.Delete(slices.Clone(r.Copies), i, i+1)
	r.Former = append(r.Former, node)
}

// advancePhase takes the next step of creating or moving the disk. applied means that the writer has applied the
// current record.
//
// A move takes the cases below in order: the target catches up, the services stop, the writer unmounts the disk and
// sends its last writes, and the target becomes the successor. Without a ready target, the disk keeps serving or
// returns to that.
func (s *step) advancePhase(writer Status, applied bool) {
	r := s.r
	if r.Target == r.Writer || !s.reachable(r.Target) {
		r.Target = ""
	}
	switch {
	case r.Phase == Creating:
		// A service starts protected, unless a copy cannot be made now.
		catchingUp := func(c Copy) bool {
			return !c.Current && s.reachable(c.Node) && s.Nodes[c.Node].Status.Problem == ""
		}
		if writer.Mounted && s.Filled && !slices.ContainsFunc(r.Copies, catchingUp) {
			r.Phase = Serving
		}
	case !s.isReadyCopy(r.Target):
		r.Phase = Serving
		r.Stopping = false
	case !r.Stopping:
		r.Stopping = true
	case r.Phase == Serving && !s.InUse:
		r.Phase = Releasing
	case r.Phase == Releasing && applied && writer.Drained:
		r.Successor = r.Target
		r.Grace = 0
		r.Lossy = false
	}
}
