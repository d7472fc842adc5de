// Package imageref parses image references, such as ghcr.io/owner/app:1, and derives the names under which a node's
// Podman stores those images.
package imageref
