// Package pki implements cluster identity: the certificate authority, node keys and certificates, certificate renewal,
// the TLS configurations for all connections, and a clock that works on boards without a battery.
//
// A node is identified by its key, which is generated on the node and never leaves it. The node ID is derived from the
// key (NodeID), and a URI in the certificate names the cluster, node and role. Host names and addresses change, so they
// are never used to authenticate a connection.
//
// DESIGN.md in this directory explains the design decisions.
package pki
