// Package failover decides whether a master may use its store and lead, with which data, and what it does
// if not. The decision is a pure function of what is known ([Facts.Decide]); the [Controller] gathers that,
// carries the decision out, and says how it stands.
package failover
