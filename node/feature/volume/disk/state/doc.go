// Package state defines the masters' record of a mirrored disk, the status that its nodes report, and the rules for who
// may write. It is pure.
//
// Records travel in plans and statuses in reports. Both may be late, lost or repeated. Safety rests on three rules:
//
//   - A writer completes a flush only when every copy for which it holds an unreleased ticket has acknowledged it.
//   - The masters call a copy current only under such a ticket, and never release the ticket of a successor.
//   - A successor stores the next epoch, and stops acknowledging the old one, before it becomes the writer.
package state
