// Package usage keeps the usage history from all nodes' heartbeats, in steps of 10 s for an hour, one minute for a
// day, and one hour for a month. It takes 80 KB per node in each master's memory and writes nothing to disk. A node's
// history stays available after the node fails.
package usage
