// Package repair restores what a node depends on after other software has changed it.
//
// [Board.Table] lists the dependencies. Each has a check, the events that trigger it, and a repair. The daemon runs the
// table with a [Keeper], and joining and `piccolo check` run its checks with [Inspect]. docs/repairs.md has
// the same table.
package repair
