// Package replay lets a command read its input again, so that it can repeat an interrupted upload.
package replay
