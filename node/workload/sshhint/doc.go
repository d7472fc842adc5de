// Package sshhint formats the commands that hints ask the user to run on a node.
package sshhint
