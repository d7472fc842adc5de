// Package lean replaces parts of the standard library that make the binary larger or its start slower. Any package but
// topology may import it.
package lean
