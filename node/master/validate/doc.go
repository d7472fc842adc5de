// Package validate checks input from nodes and joining boards before a master trusts, stores or forwards it. It checks
// only the messages, not the cluster's state.
//
// Invalid identifiers are rejected. Human-readable text and third-party values, such as container labels, are sanitized
// instead, so that odd text cannot make a heartbeat fail.
package validate
