// Package masterconn manages a node's connections to masters: the agent's connection ([Links]), the connections between
// masters ([Peers]), and the calls that a new master makes to join the store.
package masterconn
