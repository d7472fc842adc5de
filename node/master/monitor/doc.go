// Package monitor detects node failures and updates node states.
//
// A node is marked lost only after a second check. A closed session or a gossip failure is a suspicion, which the
// leader confirms by probing the node. Package topology derives the state from the confirmed facts, regardless of the
// order in which they arrive. A master that was itself suspended distrusts its timers before it suspects other nodes.
package monitor
