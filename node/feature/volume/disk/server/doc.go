// Package server turns a node's mirrored disks into mounted file systems. It runs in three processes:
//
//   - [Main] is piccolo-disk.service. It serves each disk to the kernel as a FUSE file and connects it to its
//     other nodes.
//   - [Client] runs in the daemon. It starts and stops that service, passes the records on, and decides what to mount.
//   - [Step] is a short privileged command that attaches, formats, mounts, grows and unmounts a disk.
//
// Each can be killed at any time. Neither the service nor the daemon ever writes to or syncs a mounted disk: such a
// call can wait for a copy and cannot be killed, so it would prevent the restart that ends the wait.
package server
