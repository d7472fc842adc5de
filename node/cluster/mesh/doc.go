// Package mesh is a node's place in gossip while its address changes.
package mesh
