// Package board runs the rules whose actions work on a node: run, exec and enable. The masters put these rules and the
// stored values of their signals into the node's plan, so the rules keep working offline. The node reports only
// failures; masters ask it for everything else.
//
// A due time is stored on the node's disk before its run starts, so a power cut can lose a run but never repeats one.
package board
