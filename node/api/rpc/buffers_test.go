package rpc_test

import (
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/workload/streamproto"
)

func TestAFullPieceTakesASmallBuffer(t *testing.T) {
	piece := streamproto.Piece{Kind: streamproto.PieceStdout, Data: make([]byte, streamproto.MaxPiece)}
	size := proto.Size(piccolov1.FromPiece(piece))

	buffer := mem.DefaultBufferPool().Get(size)
	defer mem.DefaultBufferPool().Put(buffer)

	if cap(*buffer) > 2*size {
		t.Errorf("a message of %d bytes takes a buffer of %d, want at most twice its size", size, cap(*buffer))
	}
}
