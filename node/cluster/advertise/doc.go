// Package advertise selects the address at which other nodes reach this node, and updates it when the machine's network
// changes.
package advertise
