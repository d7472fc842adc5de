// Package machine tells what a node must know of the machine that it runs on:
// its identity, platform, names and addresses; and it gives memory back to it.
package machine
