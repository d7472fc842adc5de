// Package upgrades takes the boards of a cluster to another release, one at a time. plan.go says who goes in which
// order, and advance.go what happens next; both are pure. The whole state is one record, so that any master that comes
// to lead goes on with it. What a board does in its turn is in package upgrade, whose DESIGN.md tells the whole.
package upgrades
