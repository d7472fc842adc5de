// Package notes remembers which notes the deploys of an app have shown, so that each appears once, whichever machine
// deploys. The cluster stores only a hash of each note.
package notes
