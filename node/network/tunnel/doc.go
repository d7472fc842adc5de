// Package tunnel connects nodes with WireGuard. It uses the kernel's implementation if available, and otherwise a
// userspace process that outlives the daemon. `wg show` works with both.
package tunnel
