// Command bench measures Piccolo's performance targets in the lab, with the real binary and real Podman. It prints a table
// and can write every sample as JSON. A missed target is marked "over" and does not fail the run.
// The subcommand peers compares Piccolo with Docker Swarm and Nomad, and boards measures three real boards over SSH.
// See docs/dev/benchmarks.md for the method.
package main
