package disk

import (
	"slices"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// A disk is deleted when Record.drop removes its last volume. That happens only if the user removes the volume
// (Service.Remove), or if its data never reached the disk (pass.abandon). Package state decides about surplus copies.

// leavingFacts describes a volume that has been copied back to a plain one.
type leavingFacts struct {
	// hasSnapshots means that a node keeps a snapshot of the disk.
	hasSnapshots bool
	// hasKeptFiles means that files which deliveries have removed from the volume are kept on the disk.
	hasKeptFiles bool
	// lastVolume means that the disk and its history would be deleted with the volume.
	lastVolume bool
}

// mayDelete reports whether the volume's directory may be deleted from the disk. Only the user may delete what the
// plain volume does not have.
func (f leavingFacts) mayDelete() bool {
	return !f.hasSnapshots && !f.hasKeptFiles && !f.lastVolume
}

// mayDeleteRecord reports whether the masters may forget a deleted disk. The record tells the nodes to delete their
// files, so it stays while one of them reports the disk.
func mayDeleteRecord(r Record, nodes map[string]state.Node) bool {
	reportsDisk := func(id string) bool { return nodes[id].Status.ID != "" }
	return r.Deleted() && !slices.ContainsFunc(r.Former, reportsDisk)
}
