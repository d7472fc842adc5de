package state

import "piccolo.io/piccolo/topology"

// Record is the masters' record of one disk. It changes only by compare-and-swap. Every node that it names receives it
// whole, and ignores it if it has seen a higher Epoch, or a higher Version of the same Epoch.
type Record struct {
	// ID is random and never reused. It names the disk's directory on its nodes.
	ID  string `json:"id"`
	App string `json:"app"`
	// Size is the size of the image, and History the room for the log, in bytes. Size never decreases.
	Size    int64             `json:"size"`
	History int64             `json:"history"`
	MaxLoss topology.Duration `json:"max_loss,omitempty"`
	// Epoch increases whenever the writer or its image is replaced, and Version with every change.
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	Phase   Phase  `json:"phase"`
	// Writer is the ID of the only node that may mount the disk in this epoch.
	Writer string `json:"writer"`
	Copies []Copy `json:"copies,omitempty"`
	// Successor is a copy that must fence this epoch, so that it can become the writer of the next one.
	Successor string `json:"successor,omitempty"`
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
	// Current is the ticket under which the copy has every acknowledged write, or 0 if it may lack some.
	Current uint64 `json:"current,omitempty"`
	// Released lets the writer stop waiting for this copy under tickets up to this one.
	Released uint64 `json:"released,omitempty"`
}

// Status is what a node reports about a disk. Reports are stored, so it changes only with the disk's state, never with
// ordinary writes.
type Status struct {
	ID string `json:"id"`
	// Epoch and Version identify the newest record that the node has stored and applied.
	Epoch   uint64 `json:"epoch"`
	Version uint64 `json:"version"`
	// Fenced is the highest epoch whose writer this node will never acknowledge again. It is stored before it is
	// reported.
	Fenced uint64 `json:"fenced,omitempty"`
	// Holds is the ticket under which this copy has every write that it acknowledged, or 0. A crash resets it, because
	// a copy acknowledges from memory. With Fenced, it also means that those writes are in the image and synced.
	Holds uint64 `json:"holds,omitempty"`
	// Usable means that the image is a state that the disk once had, so a takeover could use it.
	Usable bool `json:"usable,omitempty"`
	// Links is set by the writer.
	Links []Link `json:"links,omitempty"`
	// Mounted means that the writer has mounted the disk. Drained means that it has unmounted it for Releasing, and
	// that every copy it waits for has every write.
	Mounted bool `json:"mounted,omitempty"`
	Drained bool `json:"drained,omitempty"`
	// Problem explains why the node cannot do what the record asks.
	Problem string `json:"problem,omitempty"`
}

// Link is the writer's view of one copy.
type Link struct {
	Node string `json:"node"`
	// Ticket is the number that the writer stored before it began to make flushes wait for this copy, or 0. Tickets
	// increase, also across epochs and restarts.
	Ticket uint64 `json:"ticket,omitempty"`
	// InSync means that the copy has acknowledged everything that was written before Ticket was stored.
	InSync bool `json:"in_sync,omitempty"`
	// Silent asks the masters to release Ticket, because the copy does not respond or cannot continue.
	Silent bool `json:"silent,omitempty"`
}
