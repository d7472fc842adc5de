// Package life uses a lab cluster or a simulated one as people do, through the command line and in a seeded random order, and compares it
// with a model of what they expect. The operations are in appops.go and clusterops.go. The edits that could part a service
// from its data are in edits.go and boardedits.go, and package witness judges them. See docs/dev/testing.md.
package life
