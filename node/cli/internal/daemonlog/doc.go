// Package daemonlog keeps the daemon's log short. It drops repeated warnings, and shortens the goroutine dump of a
// daemon that hangs.
package daemonlog
