// Package state defines the masters' record of a mirrored disk, the status that its nodes report, and the rules for who
// may write. It is pure: [Step] is the leader's side and [Local] is a node's. failover.go decides a failover.
//
// Records travel in plans and statuses in reports. Both may be late, lost or repeated. Safety rests on four rules:
//
//   - A writer completes a flush only when every copy for which it holds an unreleased ticket has acknowledged it.
//   - The masters promote a copy only if it holds such a ticket, and never release the ticket of a successor.
//   - A successor stores the record that names it, and stops acknowledging, before it becomes the writer.
//   - Masters whose store was restored change a record only after every node that it names has sent its own version.
package state
