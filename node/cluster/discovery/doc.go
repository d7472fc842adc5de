// Package discovery finds masters: for a node that joins ([Nearby]), for an agent that has lost its masters ([Finder]),
// and for a master whose peers have changed address ([Seeker]).
//
// Addresses from gossip and mDNS are untrusted. The node at such an address must authenticate itself.
package discovery
