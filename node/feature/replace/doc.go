// Package replace performs the cluster's side of `piccolo node replace`. Package provision sets up the board.
//
// The old node must be removed before the new one can take its name, and the cluster then forgets its role and labels.
// So the client saves them in a file first, and deletes the file at the end. In between, every step can be repeated.
package replace
