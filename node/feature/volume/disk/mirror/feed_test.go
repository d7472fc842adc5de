package mirror

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

const (
	scriptedSize   = 4 * mib
	writesPerFrame = chain.MaxBlocks * blockSize / maxWrite
)

// scriptedWriter is the writer's end of a session. Unlike a real writer, it sends no periodic marks.
type scriptedWriter struct {
	*cluster
	log  *chain.Log
	conn net.Conn
	in   *parser
	seq  uint64
}

// newScriptedWriter starts a copy and completes its catch-up.
func newScriptedWriter(t *testing.T, second time.Duration) *scriptedWriter {
	c := &cluster{t: t}
	memory, err := os.Create(filepath.Join(t.TempDir(), "memory"))
	c.must(err)
	d, err := Open(Options{Dir: t.TempDir(), Node: "b", Memory: memory, second: second, minute: time.Hour})
	c.must(err)
	record := state.New(state.Record{ID: "disk", Writer: "a", Size: scriptedSize, Copies: []state.Copy{{Node: "b"}}}, 1)
	c.must(d.Apply(record))
	done := make(chan error, 1)
	go func() { done <- d.Run(t.Context()) }()
	near, far := net.Pipe()
	go d.Accept(far, "a")
	t.Cleanup(func() {
		near.Close()
		<-done
		memory.Close()
	})
	w := &scriptedWriter{cluster: c, log: d.Log(), conn: near, in: newParser(near, scriptedSize), seq: 1}
	w.send(jsonMessage(kindHello, hello{Version: protocolVersion, Epoch: record.Epoch, Run: 1, Size: scriptedSize}))
	w.receive(kindPosition)
	w.flush()
	w.write(noise(maxWrite)) // uses up the log's filler, within which every frame is synced
	w.flush()
	return w
}

func (w *scriptedWriter) send(m message) {
	_, err := w.conn.Write(m.appendTo(nil))
	w.must(err)
}

func (w *scriptedWriter) receive(want kind) {
	for {
		m, err := w.in.next()
		w.must(err)
		if m.kind == want {
			return
		}
	}
}

func (w *scriptedWriter) write(data []byte) {
	w.seq++
	offset := int64(w.seq) * maxWrite % scriptedSize
	w.send(message{kind: kindWrite, offset: offset, seq: w.seq, data: data})
}

func (w *scriptedWriter) flush() {
	w.send(message{kind: kindMark, seq: w.seq})
	w.receive(kindAck)
}

func TestCopySyncsAStreamOnlyAtItsMark(t *testing.T) {
	t.Parallel()
	w := newScriptedWriter(t, time.Hour)
	for _, writes := range []int{6 * writesPerFrame, 6*writesPerFrame + 1} {
		flushed := w.seq
		for range writes {
			w.write(noise(maxWrite))
		}
		if got := w.log.End().Seq; got != flushed {
			t.Errorf("last synced write before the mark = %d, want %d", got, flushed)
		}
		w.flush()
		if got := w.log.End().Seq; got != w.seq {
			t.Errorf("last synced write after the acknowledgment = %d, want %d", got, w.seq)
		}
	}
}

func TestCopySyncsAnEndlessStreamWithoutAMark(t *testing.T) {
	t.Parallel()
	w := newScriptedWriter(t, time.Second)
	flushed := w.seq
	// With the pauses of await, these writes take at least ten seconds. They compress too well to fill a segment.
	const maxWrites = 5000
	zeros := make([]byte, maxWrite)
	w.await("a sync", func() bool {
		w.write(zeros)
		return w.log.End().Seq > flushed || w.seq > maxWrites
	})
	if got := w.log.End().Seq; got <= flushed {
		t.Errorf("last synced write of %d = %d, want one after %d", w.seq, got, flushed)
	}
}
