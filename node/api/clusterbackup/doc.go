// Package clusterbackup implements the backup that restores a cluster after all masters are lost: its file, called a
// bundle, and the recovery key that decrypts it. A bundle contains no app data: see package volumebackup for that.
//
// A master creates a bundle from a snapshot of its store (node/daemon/clusterbackup.go) and asks two subs to keep a
// copy (node/master/clusterbackup.go). Package replica fetches and stores that copy.
//
// A bundle consists of a version line, the length-prefixed manifest (so that bundles can be listed without a key), an
// age file (age-encryption.org/v1) encrypted to the cluster's recovery key, and the SHA-256 of all preceding bytes. The
// age file contains a tar archive with a copy of the manifest, the CA certificate and key, the store key file, the
// gossip keys and finally a store snapshot. Only the outer framing is custom, so a bundle can be opened with age and
// tar.
//
// Masters encrypt with the public recovery key, the recipient. Only the administrator has the private key. The key file
// also names the cluster and its CA, so a bundle created by anyone else is rejected.
//
// Everything is streamed: a bundle of any size needs a few hundred kilobytes of memory.
package clusterbackup
