// Package intake brings the data and the images of an app to its nodes before the app exists, as `piccolo up
// --from-docker` does.
//
// The client drives it, and the masters store nothing until the commit. [Survey] reports what the cluster has, [Pull]
// fetches an image, and [Stage] adds an archive to files that no service can see. [Commit] gives those files their
// names and ties the future services to their nodes. [Discard] deletes what was not committed.
package intake
