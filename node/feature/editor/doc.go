// Package editor serves the Compose file that the console edits: the user's own where possible, with its comments.
package editor
