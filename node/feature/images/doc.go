// Package images provides container images to a cluster without a registry. Each node keeps a content-addressed blob
// store on disk ([Store]), fetches blobs from other nodes ([Fetcher]), and loads images into Podman ([Local]).
//
// The masters' store holds the image index but never the blobs. See DESIGN.md.
package images
