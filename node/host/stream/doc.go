// Package stream carries the bytes of a log or a command between a node and
// whoever asked, over whatever passes pieces on.
//
// Two ends talk, however many masters pass the pieces on between them. Each may
// send what a window holds, and then only what the other end has taken:
// gRPC's own flow control ends at the nearest hop, and a server of net/http
// reads ahead without bound. So a reader that stands still costs at most a
// window of memory at each hop, and nothing else on the same connection waits
// for it.
package stream
