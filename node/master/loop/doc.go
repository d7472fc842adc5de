// Package loop is how the masters' loops wait for their next turn, and try again what
// others were faster with.
package loop
