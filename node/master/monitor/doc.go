// Package monitor watches whether the nodes live and judges their states.
//
// A node is marked lost only after a second check: the end of a session or gossip's
// verdict is a suspicion, which the leader confirms by asking the node itself. What is
// confirmed is one of the facts that package topology makes a state of; the order in which
// they arrive does not matter. Who looks may have been stopped itself, so a master that
// wakes doubts its own timers first.
package monitor
