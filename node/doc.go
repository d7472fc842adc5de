// Package node is the daemon of one Piccolo node: [Run] wires the packages below it together, and
// starts and stops them in order. What is done to a machine before that is package setup's.
//
// It is the only package that knows all the others.
package node
