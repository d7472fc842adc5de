// Package volume provides the `piccolo volume` operations and commands: it lists, moves, exports, imports and removes
// the named volumes and writable bind mounts of apps. Its subpackages do the work, and never import it.
package volume
