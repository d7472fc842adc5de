// Package loop provides the wait and retry helpers for the masters' control loops.
package loop
