package mirror

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

const (
	protocolVersion = 1
	headerSize      = 40
	maxWrite        = 256 << 10
	maxText         = 2 << 10
	// batchChunks is the number of digests in one answer.
	batchChunks = 64
	batchSize   = batchChunks * chunkSize
)

var errProtocol = errors.New("protocol error")

type kind uint32

// The writer sends the first group, and the copy the second.
const (
	kindHello kind = iota + 1 // hello as JSON
	// Data for offset, after which the disk is at seq; without data, the progress of a catch-up.
	kindWrite
	kindMark    // the copy now has every write up to seq, under ticket; it must answer with kindAck
	kindCut     // like kindMark, and the copy must end its frame
	kindCompare // asks for the digests of the batch at offset

	kindPosition // position as JSON
	kindAck      // repeats a mark
	kindDigests  // for the batch at offset, of an image that has every write up to seq
	kindBusy     // the copy is alive
	kindRefused  // text: why the copy does not accept this writer
	kindFailed   // text: why the copy cannot continue

	kindCompareSums // like kindCompare, for the digests of the sums
	kindFetch       // the writer asks for the chunk at offset
	kindChunk       // the answer
	// The copy must keep its state as a snapshot, because data that may be wrong is about to replace it. The offset is
	// stored.lostAt.
	kindKeep
)

// message is a header of 40 bytes, which has the kind, the length of data and the other fields, followed by data.
type message struct {
	kind        kind
	offset      int64
	seq, ticket uint64
	// sent is the writer's uptime when it sent a mark.
	sent time.Duration
	data []byte
}

// hello opens a session.
type hello struct {
	Version int    `json:"version"`
	Epoch   uint64 `json:"epoch"`
	Run     uint64 `json:"run"`
	Seq     uint64 `json:"seq"`
	Size    int64  `json:"size"`
	// Repairs is always set. A copy of 1.0 reads it, and only a writer of format 2 omits it.
	Repairs bool `json:"repairs,omitempty"`
	// Acked is the last write that the copy has acknowledged in this run, or 0. Until Behind ago,
	// there was no later one.
	Acked  uint64        `json:"acked,omitempty"`
	Behind time.Duration `json:"behind,omitempty"`
}

// position tells the writer what the copy has.
type position struct {
	// Epoch, Run and Seq are the state of the image, or zero if it is unknown.
	Epoch uint64 `json:"epoch"`
	Run   uint64 `json:"run"`
	Seq   uint64 `json:"seq"`
	// An interrupted catch-up in the writer's run has brought everything before the offset Cursor to CursorSeq.
	Cursor    int64  `json:"cursor"`
	CursorSeq uint64 `json:"cursor_seq"`
	// Holds is the copy's ticket, unless its log is in doubt. Compare asks for a catch-up that reads both images.
	Holds   uint64 `json:"holds,omitempty"`
	Compare bool   `json:"compare,omitempty"`
	// Repairs is set by every copy, because a writer of 1.0 reads it.
	Repairs bool `json:"repairs,omitempty"`
}

func jsonMessage(k kind, value any) message {
	data, _ := json.Marshal(value) // only numbers
	return message{kind: k, data: data}
}

func (m message) appendTo(b []byte) []byte {
	b = le.AppendUint32(le.AppendUint32(b, uint32(m.kind)), uint32(len(m.data)))
	b = le.AppendUint64(le.AppendUint64(b, uint64(m.offset)), m.seq)
	b = le.AppendUint64(le.AppendUint64(b, m.ticket), uint64(m.sent))
	return append(b, m.data...)
}

// parser reads the messages of one session. A message's data is valid until the next call.
type parser struct {
	in *bufio.Reader
	// size is the size of the disk, or 0 before the hello.
	size int64
	head [headerSize]byte
	buf  []byte
}

func newParser(r io.Reader, size int64) *parser {
	return &parser{in: bufio.NewReader(r), size: size}
}

// next reads a message. It validates the header before it reads the data.
func (p *parser) next() (message, error) {
	h := p.head[:]
	if _, err := io.ReadFull(p.in, h); err != nil {
		return message{}, err
	}
	length := int64(le.Uint32(h[4:]))
	m := message{
		kind:   kind(le.Uint32(h)),
		offset: int64(le.Uint64(h[8:])),
		seq:    le.Uint64(h[16:]),
		ticket: le.Uint64(h[24:]),
		sent:   time.Duration(le.Uint64(h[32:])),
	}
	if !p.valid(m, length) {
		return message{}, fmt.Errorf("%w: message of kind %d with %d bytes for offset %d",
			errProtocol, m.kind, length, m.offset)
	}
	if int(length) > len(p.buf) {
		p.buf = make([]byte, min(2*length, maxWrite))
	}
	m.data = p.buf[:length]
	_, err := io.ReadFull(p.in, m.data)
	return m, err
}

func (p *parser) valid(m message, length int64) bool {
	onDisk := m.offset >= 0 && m.offset < p.size
	batch := onDisk && m.offset%batchSize == 0
	switch m.kind {
	case kindWrite:
		fits := m.offset >= 0 && m.offset <= p.size-length
		wholeBlocks := (m.offset|length)%blockSize == 0
		return length <= maxWrite && fits && wholeBlocks
	case kindCompare, kindCompareSums:
		return batch && length == 0
	case kindDigests:
		return batch && length == min(p.size-m.offset, batchSize)/chunkSize*int64(len(digest{}))
	case kindFetch:
		return onDisk && m.offset%chunkSize == 0 && length == 0
	case kindChunk:
		return length == chunkSize
	case kindMark, kindCut, kindAck, kindBusy, kindKeep:
		return length == 0
	case kindHello, kindPosition, kindRefused, kindFailed:
		return length <= maxText
	}
	return false
}

// hello reads the first message of a session, and adopts its size.
func (p *parser) hello() (h hello, err error) {
	m, err := p.next()
	switch {
	case err != nil:
		return h, err
	case m.kind != kindHello || json.Unmarshal(m.data, &h) != nil:
		return h, fmt.Errorf("%w: invalid hello", errProtocol)
	case h.Version != protocolVersion || !h.Repairs:
		return h, fmt.Errorf("unsupported protocol version %d: upgrade Piccolo on both nodes", h.Version)
	case h.Run == 0 || h.Size <= 0 || h.Size > maxSize || h.Size%chunkSize != 0:
		return h, fmt.Errorf("%w: invalid run or size", errProtocol)
	}
	p.size = h.Size
	return h, nil
}
