// Package archive unpacks the archives written by `podman save`, `docker save` and image builders, so that an image can
// be uploaded blob by blob.
package archive
