// Package rules runs the rules that act on the leader, and serves the operations and commands for all rules and
// signals. Package board runs the rules that act on nodes, and package action connects further actions to the leader.
package rules
