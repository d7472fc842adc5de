// Package config defines a node's startup options and their defaults, and derives the clock and store settings from
// them.
package config
