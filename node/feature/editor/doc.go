// Package editor serves the projects that the cluster keeps, for the console's editor and `piccolo app fetch`. For a
// revision without a complete project, it serves one Compose file: the user's own where possible, with its comments.
package editor
