// Package fencer stops exclusive containers when the daemon fails to. The fencer is a small separate process that
// receives the node's lease deadline and the containers that the lease covers. It keeps running if the daemon is
// killed, hangs or has a broken binary, and the next daemon reconnects to it. It needs neither systemd nor Podman.
//
// [Client] is the daemon's client and [Main] runs the fencing process. If both processes are killed,
// nothing enforces the lease.
package fencer
