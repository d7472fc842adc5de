package codec_test

import (
	"bytes"
	"slices"
	"testing"

	"google.golang.org/grpc/encoding"
	grpcproto "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"

	"piccolo.io/piccolo/node/api/internal/codec"
	"piccolo.io/piccolo/node/api/piccolov1"
	"piccolo.io/piccolo/node/workload/streamproto"
)

func TestAFullPieceTakesASmallBuffer(t *testing.T) {
	piece := streamproto.Piece{Kind: streamproto.PieceStdout, Data: make([]byte, streamproto.MaxPiece)}

	encoded, err := codec.New().Marshal(piccolov1.FromPiece(piece))
	if err != nil {
		t.Fatal(err)
	}
	defer encoded.Free()

	size, capacity := encoded.Len(), cap(encoded[0].ReadOnlyData())
	if capacity > 2*size {
		t.Errorf("a message of %d bytes takes a buffer of %d, want at most twice its size", size, capacity)
	}
}

// Earlier releases and other clients use gRPC's own codec.
func TestCodecAgreesWithGRPC(t *testing.T) {
	ours, theirs := codec.New(), encoding.GetCodecV2(grpcproto.Name)
	if ours.Name() != theirs.Name() {
		t.Errorf("name = %q, want %q", ours.Name(), theirs.Name())
	}
	for _, size := range []int{0, 1, 2000, streamproto.MaxPiece, piccolov1.MaxPiece, 2 << 20} {
		sent := &piccolov1.BackupPiece{Data: bytes.Repeat([]byte{'x'}, size)}
		want, err := theirs.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		got, err := ours.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got.Materialize(), want.Materialize()) {
			t.Errorf("%d bytes: the encodings differ", size)
		}
		got.Free()

		// A message arrives in HTTP/2 frames.
		var frames mem.BufferSlice
		for frame := range slices.Chunk(want.Materialize(), 16<<10) {
			frames = append(frames, mem.SliceBuffer(frame))
		}
		var received piccolov1.BackupPiece
		if err := ours.Unmarshal(frames, &received); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(received.Data, sent.Data) {
			t.Errorf("%d bytes: the decoded data differs", size)
		}
	}
}
