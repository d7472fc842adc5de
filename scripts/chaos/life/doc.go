// Package life uses a lab cluster or a simulated one as people do, through the command line and in a seeded random order, and compares it
// with a model of what they expect. The operations are in appops.go and clusterops.go; see docs/dev/testing.md.
package life
