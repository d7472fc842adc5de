// Command chaos injects random faults into a lab cluster while clients use it, and checks that Piccolo's guarantees hold.
// See docs/dev/testing.md for the faults, the checks and the output.
package main
