// Package masterconn has a node's connections to masters: its own agent's ([Links]), those between
// masters ([Peers]), and what a new master asks of the others.
package masterconn
