// Package clustercmd implements the commands that show and change the cluster through its API: status, nodes,
// topology, networks, addresses, tokens, events, alerts and the audit log.
package clustercmd
