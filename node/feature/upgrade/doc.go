// Package upgrade replaces the binary on one node and rolls back if the new binary fails.
//
// The [Installer] runs in the daemon: it executes the order in the node's plan and reports progress. [Begin] and
// [Watch] run outside the daemon, in a copy of the binary that is known to work. See DESIGN.md for details.
package upgrade
