// Package streamproto defines the messages of a stream to a node, such as for logs or exec: the [StreamRequest] that
// opens it and each [Piece] on its [Wire]. Package node/host/stream implements flow control.
package streamproto
