// Package upgrades performs rolling upgrades, one node at a time. plan.go orders the nodes and advance.go computes the
// next state; both are pure. The state is a single record, so any new leader can continue. Package upgrade implements
// the node's side, and its DESIGN.md describes the whole process.
package upgrades
