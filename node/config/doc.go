// Package config is the former import path of the options of node.Run.
//
// Deprecated: Use node.Options.
package config
