// Package feature connects a feature to a node. A feature is a subpackage that declares its operations, records, leader
// loop and commands in one place. It exports Serve, which the daemon lists, and Commands, which the CLI lists.
//
// Package silence is the model, and docs/dev/architecture.md describes the steps.
package feature
