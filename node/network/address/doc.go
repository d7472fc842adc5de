// Package address manages a node's share of the cluster's floating addresses. One node holds each address, and another
// takes it over if that node fails.
//
// On a graceful shutdown the daemon offers its addresses to another node. Otherwise takeover is uncoordinated, and
// three rules keep two nodes from holding the same address:
//
//   - A node assigns an address for only a few seconds and keeps renewing it. If the daemon is killed, hangs or stays
//     stopped, the address expires. A daemon that restarts in time keeps it.
//   - No node takes an address while another machine on the LAN responds at it.
//   - All nodes choose the same holder from the plan and the reachable nodes (see [Decide]).
package address
