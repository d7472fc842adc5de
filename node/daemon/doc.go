// Package daemon connects the packages of a node. [Run] starts them in order and stops them in reverse.
//
// It is the only package that imports the agent, the master and the API together.
package daemon
