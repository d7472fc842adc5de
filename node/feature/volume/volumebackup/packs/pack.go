package packs

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"slices"
	"time"

	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

const (
	// maxEntry is the size of the largest chunk as a tar entry.
	maxEntry = tarstream.Block + maxChunk
	// maxFrame is the number of bytes that are compressed together.
	maxFrame = 512 << 10
)

// newEncoder returns an encoder that uses one core and a few megabytes. It adds no checksums, because age has those.
func newEncoder(out io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(out, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1),
		zstd.WithWindowSize(maxFrame), zstd.WithLowerEncoderMem(true), zstd.WithEncoderCRC(false))
}

func newDecoder(in io.Reader) (*zstd.Decoder, error) {
	return zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxMemory(2*maxEntry))
}

// framer compresses each chunk as one tar entry, in zstd frames of its own. The frames of a pack together are therefore an
// ordinary archive, and yet each chunk can be read alone.
type framer struct {
	encoder *zstd.Encoder
	decoder *zstd.Decoder
	// entry has room for a header before the chunk.
	entry []byte
	// frame and decoded are reused for each frame.
	frame, decoded []byte
}

func newFramer() (f *framer, err error) {
	f = new(framer)
	if f.encoder, err = newEncoder(nil); err != nil {
		return nil, err
	}
	f.decoder, err = newDecoder(nil)
	return f, err
}

// read reads the next chunk, which has the given size. The result is valid until the next call.
func (f *framer) read(content io.Reader, size int) ([]byte, error) {
	length := tarstream.Block + size + tarstream.Padding(int64(size))
	if cap(f.entry) < length {
		f.entry = make([]byte, min(2*length, maxEntry))
	}
	f.entry = f.entry[:length]
	data := f.entry[tarstream.Block:]
	clear(data[size:])
	_, err := io.ReadFull(content, data[:size])
	return data[:size], err
}

// compress writes the frames of the chunk that read has returned. It checks that they decode, because the leader cannot
// decrypt a pack later.
func (f *framer) compress(out io.Writer, id chunkID, size int) (written int, err error) {
	header := &tar.Header{Format: tar.FormatUSTAR, Name: hex.EncodeToString(id[:]), Mode: 0o600, Size: int64(size)}
	if err := tar.NewWriter(bytes.NewBuffer(f.entry[:0])).WriteHeader(header); err != nil {
		return 0, err
	}
	for plain := range slices.Chunk(f.entry, maxFrame) {
		f.frame = f.encoder.EncodeAll(plain, slices.Grow(f.frame[:0], f.encoder.MaxEncodedSize(len(plain))))
		if f.decoded, err = f.decoder.DecodeAll(f.frame, f.decoded[:0]); err != nil || !bytes.Equal(f.decoded, plain) {
			return written, errors.New("the data changed in the leader's memory while it was compressed")
		}
		if _, err := out.Write(f.frame); err != nil {
			return written, err
		}
		written += len(f.frame)
	}
	return written, nil
}

// end returns the frame with the end marker of a tar archive.
func (f *framer) end() []byte { return f.encoder.EncodeAll(make([]byte, 2*tarstream.Block), nil) }

// upload is a pack that is being streamed to the target.
type upload struct {
	table
	// number is its position in the writer's list, and length that of its frames so far.
	number, length uint32
	started        time.Time
	// sealed leads through the hash and the pipe to the target. When that has returned err, sent is closed.
	sealed io.WriteCloser
	hash   hash.Hash
	pipe   *io.PipeWriter
	sent   chan struct{}
	err    error
	// weighed is the weight of the table, which is discarded once the pack is finished.
	weighed int64
}

func (r *Repository) startUpload(ctx context.Context, recipient string, number uint32) (*upload, error) {
	in, out := io.Pipe()
	u := &upload{number: number, started: time.Now(), hash: sha256.New(), pipe: out, sent: make(chan struct{})}
	u.name = packName(randomHex(packNameLength))
	go func() {
		defer close(u.sent)
		if err := r.Target.Put(ctx, r.packPath(u.name), in); err != nil {
			u.err = fmt.Errorf("cannot upload a pack: %w", err)
		}
		_ = in.CloseWithError(u.err)
	}()
	var err error
	if u.sealed, err = clusterbackup.Encrypt(u, recipient); err != nil {
		return nil, u.abort(err)
	}
	return u, nil
}

// Write receives the encrypted pack.
func (u *upload) Write(b []byte) (int, error) {
	u.hash.Write(b)
	u.size += int64(len(b))
	return u.pipe.Write(b)
}

// add appends the frames of a chunk, which write provides.
func (u *upload) add(id chunkID, write func(io.Writer) (int, error)) (chunk, error) {
	length, err := write(u.sealed)
	c := chunk{id, location{pack: u.number, offset: u.length, length: uint32(length)}}
	u.chunks = append(u.chunks, c)
	u.length += c.length
	return c, err
}

// abort discards the pack, and returns the error of the upload.
func (u *upload) abort(cause error) error {
	_ = u.pipe.CloseWithError(cause)
	<-u.sent
	return cmp.Or(u.err, cause)
}

// finishUpload completes a pack with the frame end, reads it back, and only then writes its table.
func (r *Repository) finishUpload(ctx context.Context, key secret, u *upload, end []byte) error {
	_, err := u.sealed.Write(end)
	if err = cmp.Or(err, u.sealed.Close()); err != nil {
		return u.abort(err)
	}
	_ = u.pipe.Close()
	if <-u.sent; u.err != nil {
		return u.err
	}
	u.hash.Sum(u.sum[:0])
	if err := r.verify(ctx, u.packInfo); errors.Is(err, ErrDamaged) {
		return fmt.Errorf("the target did not return what it had accepted: %s: %w", r.packPath(u.name), err)
	} else if err != nil {
		return err
	}
	return r.putTable(ctx, key, &u.table)
}
