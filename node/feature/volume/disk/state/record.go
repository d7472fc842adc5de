package state

import (
	"maps"
	"slices"

	"piccolo.io/piccolo/topology"
)

// clusterShift is the position of the cluster's epoch in a Version.
const clusterShift = 32

// Record is the masters' record of one disk. It changes only by compare-and-swap. Every node that it names receives it
// whole and passes it to [Local.Apply].
type Record struct {
	// ID is random and never reused. It names the disk's directory on its nodes.
	ID  string `json:"id"`
	App string `json:"app"`
	// Size is the size of the image, and History the room for the log, in bytes. Size never decreases.
	Size    int64             `json:"size"`
	History int64             `json:"history"`
	MaxLoss topology.Duration `json:"max_loss,omitempty"`
	// Version increases with every change. Its upper half is the cluster's epoch, so that restored masters never reuse
	// a version. Epoch is the Version at which the writer or its image was last replaced.
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	Phase   Phase  `json:"phase"`
	// Writer is the ID of the only node that may mount the disk in this epoch.
	Writer string `json:"writer"`
	Copies []Copy `json:"copies,omitempty"`
	// Successor is a copy that must stop acknowledging, so that it can become the writer of the next epoch.
	Successor string `json:"successor,omitempty"`
	// Forked is the latest Epoch that may have begun without some acknowledged writes.
	Forked uint64 `json:"forked,omitempty"`
	// Restore names the file that replaces the writer's image when this epoch begins, if there is one.
	Restore string `json:"restore,omitempty"`
	// Run is the latest run that the writer has reported in this epoch. A writer that never had it is an earlier clone.
	Run uint64 `json:"run,omitempty"`
	// Asking is the cluster's epoch while restored masters wait for the nodes' own records. The other fields may then
	// be outdated, and nodes do not apply them.
	Asking uint64 `json:"asking,omitempty"`

	// The remaining fields concern only the masters.

	// Fenced means that the successor has stopped acknowledging. Grace is how long the writer can continue after that:
	// the highest MaxLoss that it may be using. Lossy means that it may have acknowledged writes that a current copy
	// lacks, because MaxLoss has been set during this epoch.
	Fenced bool              `json:"fenced,omitempty"`
	Grace  topology.Duration `json:"grace,omitempty"`
	Lossy  bool              `json:"lossy,omitempty"`
	// Target is the node to which the writer is being moved. Stopping means that the disk's users must stop for it.
	Target   string `json:"target,omitempty"`
	Stopping bool   `json:"stopping,omitempty"`
	// Former lists the nodes that must delete their copy. Those in Expires keep its history until
	// then, in Unix seconds.
	Former  []string         `json:"former,omitempty"`
	Expires map[string]int64 `json:"expires,omitempty"`
}

// Phase is what the writer must do with the disk.
type Phase string

const (
	// Creating is the only phase in which a writer may make and format an image. No service has used the disk yet.
	Creating Phase = "creating"
	// Serving mounts the disk.
	Serving Phase = "serving"
	// Releasing unmounts the disk and waits until the copies have every write.
	Releasing Phase = "releasing"
)

// Copy is a node that mirrors a disk.
type Copy struct {
	Node string `json:"node"`
	// Current means that the copy last reported an unreleased ticket, so it has every acknowledged write.
	Current bool `json:"current,omitempty"`
	// Released lets the writer stop waiting for this copy under tickets up to this one.
	Released uint64 `json:"released,omitempty"`
	// Run is the latest run that the copy has reported with a ticket. If it reports an earlier one, it is a clone.
	Run uint64 `json:"run,omitempty"`
}

// Copy returns the entry of node in Copies.
func (r Record) Copy(node string) (Copy, bool) {
	if i := slices.IndexFunc(r.Copies, func(c Copy) bool { return c.Node == node }); i >= 0 {
		return r.Copies[i], true
	}
	return Copy{}, false
}

// Nodes returns the writer, followed by the copies.
func (r Record) Nodes() []string {
	nodes := []string{r.Writer}
	for _, c := range r.Copies {
		nodes = append(nodes, c.Node)
	}
	return nodes
}

// Retired reports whether node is a former copy that still keeps its history.
func (r Record) Retired(node string) bool {
	_, ok := r.Expires[node]
	return ok
}

// Deleting reports whether node must delete everything that it has of the disk.
func (r Record) Deleting(node string) bool {
	return slices.Contains(r.Former, node) && !r.Retired(node)
}

// HistoryNodes returns the nodes that may have a part of the history.
func (r Record) HistoryNodes() []string {
	return append(r.Nodes(), slices.Sorted(maps.Keys(r.Expires))...)
}

// Damage is what became of the wrong bytes that a node's card has returned.
type Damage string

const (
	// Repairing means that the node waits for the right bytes from another node.
	Repairing Damage = "repairing"
	Repaired  Damage = "repaired"
	// Lost means that no node had the right bytes.
	Lost Damage = "lost"
)

// Status is what a node reports about a disk. Reports are stored, so it changes only with the disk's state, never with
// ordinary writes. [Local.Status] fills in the fields that follow from the stored state.
type Status struct {
	ID string `json:"id"`
	// Epoch and Version identify the newest record that the node has stored and applied.
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	// Promised and Record answer a record's Asking: the node ignores the masters of earlier cluster epochs, and this
	// is the record that it has stored.
	Promised uint64  `json:"promised,omitempty"`
	Record   *Record `json:"record,omitempty"`
	// Holds is the ticket under which this copy has every write that it acknowledged, or 0. With MaxLoss, a copy
	// acknowledges from memory, so a crash resets it. A successor reports it only when those writes are synced.
	Holds uint64 `json:"holds,omitempty"`
	// Run is the writer's latest run, or the run of a copy's last write.
	Run uint64 `json:"run,omitempty"`
	// Unconfirmed means that the copy has not met the writer since it started, so only its own card vouches for Holds.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Damage is set for some days after this node's card has returned wrong bytes.
	Damage Damage `json:"damage,omitempty"`
	// LostAt is when the damage became Lost, in Unix seconds. Later bases of the history have the wrong bytes.
	LostAt int64 `json:"lost_at,omitempty"`
	// Differed names a snapshot of this copy from when it differed from the writer, and neither was known to be wrong.
	Differed string `json:"differed,omitempty"`
	// Usable means that the image is a state that the disk once had, so a takeover could use it.
	Usable bool `json:"usable,omitempty"`
	// Keeps means that the node has, or is about to make, a snapshot. Such a copy is never removed automatically.
	Keeps bool `json:"keeps,omitempty"`
	// Snapshots holds when the node's newest snapshots were made, in Unix milliseconds by name. The masters list them
	// while the node does not respond.
	Snapshots map[string]int64 `json:"snapshots,omitempty"`
	// Links and Alone are set by the writer. See [Local.Alone].
	Links []Link `json:"links,omitempty"`
	Alone bool   `json:"alone,omitempty"`
	// Mounted means that the writer has mounted the disk. Drained means that it has unmounted it for Releasing, and
	// that every copy it waits for has every write.
	Mounted bool `json:"mounted,omitempty"`
	Drained bool `json:"drained,omitempty"`
	// Failed means that the writer cannot serve the disk, because its image is missing or returns errors. The masters
	// then fail over as if the node were lost.
	Failed bool `json:"failed,omitempty"`
	// While the disk is mounted, Dirs lists the requested directories that exist, and Capacity is the Size that its
	// file system has been grown to. NearlyFull is set from 80% of the blocks or inodes, and cleared below 75%.
	Dirs       []string `json:"dirs,omitempty"`
	Capacity   int64    `json:"capacity,omitempty"`
	NearlyFull bool     `json:"nearly_full,omitempty"`
	// Problem explains why the node cannot do what the record asks.
	Problem string `json:"problem,omitempty"`
	// Full is like NearlyFull, from 99%. Corrupt means that the file system has errors that are not repaired yet.
	// Repaired names the newest snapshot that the node made before a repair.
	Full     bool   `json:"full,omitempty"`
	Corrupt  bool   `json:"corrupt,omitempty"`
	Repaired string `json:"repaired,omitempty"`
}

// Link is the writer's view of one copy that it waits for.
type Link struct {
	Node   string `json:"node"`
	Ticket uint64 `json:"ticket"`
	// Silent asks the masters to release Ticket, because the copy does not respond, cannot continue, or needs a long
	// time to catch up.
	Silent bool `json:"silent,omitempty"`
}
