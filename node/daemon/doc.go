// Package daemon wires together the components of a node. [Run] starts them in dependency order and stops them in
// reverse.
//
// It is the only package that imports the agent, the master and the API together.
package daemon
