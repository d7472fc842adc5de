// Package archive reads the files that `podman save`, `docker save` and image
// builders write, so that an image can be sent blob by blob.
package archive
