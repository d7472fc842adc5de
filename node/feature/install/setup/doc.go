// Package setup implements the one-time operations that run without a daemon: creating a cluster ([Init]), joining one
// ([Join]), restoring one from a backup ([Restore]), replacing its keys ([NewKeys]) and clearing a node ([Reset]).
package setup
