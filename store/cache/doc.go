// Package cache stores a node's small local files, such as its latest plan, so that they survive power loss and SD card
// corruption.
//
// A [Cache] is one directory. [Save] replaces a value and keeps the previous version; it skips the write if the value
// is unchanged. [Load] verifies the latest version and falls back to the previous one if it is damaged, or was torn by
// a power cut during Save. Each file is a header line with a SHA-256 checksum followed by plain JSON. It is padded, so
// that it can usually be overwritten in place.
package cache
