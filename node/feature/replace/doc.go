// Package replace performs the cluster's side of `piccolo node replace`. Package provision sets up the board.
//
// The old node must be removed before the new one can take its name, and the cluster then forgets its role and labels.
// A replacement is therefore an operation, whose plan keeps them. The leader removes the old node, waits for its
// successor, gives it the remaining settings, and waits for the services.
package replace
