// Package deploy has the steps between a Compose file and the API that `piccolo deploy` and the console share, and
// reads the files that a browser has uploaded.
//
// An upload is somebody else's text on a master. It is read by a process of its own, which has no environment, little
// memory and little time, and opens only files of the upload.
package deploy
