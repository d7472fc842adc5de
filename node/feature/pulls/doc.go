// Package pulls reports the progress of image downloads. Nodes are asked on demand, because every change of their
// reports is written to the masters' disks.
package pulls
