// Package files provides secrets and configs to containers as files in memory, and caches encrypted copies on the
// node's disk (see package sealedfiles).
package files
