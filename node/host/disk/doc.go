// Package disk provides helpers for syncing directories and measuring disk space.
package disk
