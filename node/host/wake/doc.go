// Package wake is how a loop is told that something has changed: it looks at all that
// there is when it wakes, so that any number of changes before are one. Sleep is its pause.
package wake
