// Package archive unpacks the archives written by `podman save`, `docker save` and image builders, so that an image can
// be uploaded blob by blob. For the way out of a cluster, it also writes such an archive, and turns an image into a
// build context.
package archive
