// Package adapter turns the op.Command values that features declare into commands of the command line. The fields of
// a request become arguments and flags.
package adapter
