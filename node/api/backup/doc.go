// Package backup is the file that brings a cluster back when every master is
// lost: the bundle, and the recovery key that opens it.
//
// A bundle is, in this order: a line that names its version, the manifest
// between its length and the rest (for whoever lists bundles without a key), an
// age file (age-encryption.org/v1) to the cluster's recovery key, and the
// SHA-256 of all of it. Inside the age file is a tar archive: the same manifest
// again, the CA's certificate and key, the store's key file, the keys of the
// gossip mesh, and last a snapshot of the store. Nothing of it is made up here
// but the frame, so that a person can open a bundle with age and tar.
//
// The recovery key's public half, its recipient, is what masters seal with; the
// secret half is only the administrator's, and its file also names the cluster
// and its CA, so that a bundle that somebody else has made is refused.
//
// Everything is streamed: a bundle of any size takes a few hundred kilobytes of
// memory. The package knows nothing of the store or of a node; package node
// fills bundles and unpacks them.
package backup
