// Command bench measures Piccolo's performance targets in the lab, with the real binary and real Podman. It prints a table
// and can write every sample as JSON. A missed target is marked "over" and does not fail the run.
// The subcommand peers compares Piccolo with Docker Swarm and Nomad, and boards measures three real boards over SSH.
// The subcommand publish measures the manual's figures, and render generates their pages from docs/benchmarks.json.
// See docs/dev/benchmarks.md for the method.
package main
