// Package upgrade replaces the program of one board, and puts the old one back if the new one fails.
//
// The [Installer] is part of the daemon: it follows the order in the node's plan, and reports. [Begin] and [Watch] run
// outside of the daemon, in a copy of the program that is known to work. DESIGN.md tells the whole.
package upgrade
