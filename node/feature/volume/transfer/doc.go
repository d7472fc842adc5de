// Package transfer reads, replaces and removes the files of a plain volume or bind mount, on this node or on another.
//
// The daemon cannot write files for other users, so it starts a short privileged command for each job: see Main. An
// export runs GNU tar, and is for files that do not change. [Capture] archives those of running services, and a
// [LiveCopy] takes them to another node. An import is untrusted input, and is therefore parsed only once, in Go, and
// confined to a staging directory beside its destination. A separate job then swaps the two, and keeps the previous
// contents. A [Patch] does the same for one path of a place that containers are using.
package transfer
