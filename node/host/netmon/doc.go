// Package netmon is what a node learns of its machine's networks from the kernel: which addresses it has, that its cable is
// back in, and that somebody has changed the firewall.
package netmon
