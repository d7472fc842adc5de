// Package config has what a node is told when it starts, with the defaults, and what follows from
// that for its clock and its store.
package config
