// Package address has a node's part of the addresses that people reach the whole cluster by:
// one node holds each, and another one takes it over when that dies.
//
// A daemon that stops in order offers its addresses to another node. Otherwise no node is told
// that it may take an address over. Three things keep two nodes from holding it:
//
//   - A node gives itself an address for some seconds only, and renews that while it is to hold
//     it: a daemon that is killed, hangs or is stopped for good loses it by itself, and one that
//     starts again in time goes on.
//   - Nobody takes an address while somebody on its LAN answers for it.
//   - All nodes choose the same holder from the plan and from whom they hear ([Decide]).
package address
