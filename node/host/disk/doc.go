// Package disk has what the standard library lacks for files that are to survive a power cut.
package disk
