// Package stream carries log and exec data between a node and a client, over any transport for pieces.
//
// Flow control is end to end, regardless of how many masters relay the stream: each end may have at most one window of
// unconsumed data in flight. This is needed because gRPC's flow control covers only one hop and a net/http server reads
// ahead without limit. A stalled reader therefore uses at most one window of memory per hop and does not block other
// streams on the same connection.
package stream
