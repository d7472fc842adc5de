// Package discovery finds masters: those of a cluster to join ([Nearby]), those
// that this node's agent has lost ([Finder]), and on a master the other ones,
// when they have moved ([Seeker]).
//
// What the mesh and the network say of them is rumour: whoever is named there has
// to prove who he is.
package discovery
