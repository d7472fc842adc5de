// Package sealedfiles keeps small files on a node's disk so that only this node can
// read them: AES-256-GCM under a key that never leaves the node. It knows nothing
// of what is in them.
package sealedfiles
