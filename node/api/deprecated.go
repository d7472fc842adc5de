package api

import "piccolo.io/piccolo/topology"

// Island is a group of nodes cut off from the masters.
//
// Deprecated: Use [ReachableNodes].
type Island = ReachableNodes

// Shorten truncates long user input for use in an error message.
//
// Deprecated: Use [topology.Shorten].
func Shorten(s string) string { return topology.Shorten(s) }
