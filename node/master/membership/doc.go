// Package membership decides which nodes are masters and which masters vote. It reconciles the store's members with the
// nodes' roles: it adds new masters, updates changed addresses, replaces lost masters, and rejects changes that would
// lose quorum or data.
//
// Only the leader changes the membership ([Manager.Lead]). It makes one change at a time, because each change affects
// the quorum that the next one needs.
package membership
