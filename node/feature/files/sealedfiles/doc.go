// Package sealedfiles stores small files on a node's disk, encrypted with AES-256-GCM under a key that never leaves the
// node. It treats the content as opaque.
package sealedfiles
