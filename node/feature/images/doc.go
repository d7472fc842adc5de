// Package images is a cluster's images where there is no registry: a store of
// blobs by their digests on each node's disk ([Store]), their way from node to
// node ([Fetcher]), and their way into Podman ([Local]).
//
// DESIGN.md says why it is so. The index of what there is lies in the masters'
// store; a blob never does.
package images
