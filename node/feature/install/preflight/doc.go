// Package preflight checks a board before it becomes a node, and when its daemon starts.
package preflight
