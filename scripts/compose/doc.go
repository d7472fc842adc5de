// Compose runs generated projects under Docker Compose and on a Piccolo cluster, applies the same steps to both, and
// compares what their containers observe. A difference fails the run unless the table in docs/compose.md lists it.
// docs/dev/testing.md describes its use.
package main
