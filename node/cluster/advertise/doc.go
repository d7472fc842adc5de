// Package advertise finds the address at which others reach a node, and follows it when the machine's
// networks change.
package advertise
