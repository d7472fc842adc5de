// Package mesh keeps a node in the gossip mesh across changes of its address.
package mesh
