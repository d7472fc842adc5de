// Package tree lists the files of a project path, and decides what a deploy may change in a node's copy of them.
package tree
