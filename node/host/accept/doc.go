// Package accept provides an accept loop that survives temporary errors.
package accept
