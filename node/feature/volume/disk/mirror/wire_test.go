package mirror

import (
	"bytes"
	"context"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func FuzzParser(f *testing.F) {
	session := jsonMessage(kindHello, hello{protocolVersion, 1, 1, 1, batchSize + chunkSize, true, 0, 0}).appendTo(nil)
	for _, m := range []message{
		{kind: kindWrite, offset: batchSize, seq: 2, data: make([]byte, blockSize)},
		{kind: kindMark, seq: 2, ticket: 3, sent: time.Second},
		{kind: kindCompare, offset: batchSize},
		{kind: kindDigests, offset: batchSize, data: make([]byte, len(digest{}))},
		{kind: kindFailed, data: []byte("full")},
	} {
		f.Add(m.appendTo(bytes.Clone(session)))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		p := newParser(bytes.NewReader(data), 0)
		if _, err := p.hello(); err != nil {
			return
		}
		for data = data[headerSize+le.Uint32(data[4:]):]; ; {
			m, err := p.next()
			if len(p.buf) > maxWrite {
				t.Fatalf("the buffer has %d bytes", len(p.buf))
			}
			if err != nil {
				return
			}
			var same bool
			if data, same = bytes.CutPrefix(data, m.appendTo(nil)); !same {
				t.Fatalf("%+v is encoded differently", m)
			}
			if m.kind == kindWrite && (m.offset < 0 || uint64(m.offset)+uint64(len(m.data)) > uint64(p.size)) {
				t.Fatalf("%d bytes at %d are outside a disk of %d", len(m.data), m.offset, p.size)
			}
		}
	})
}

func TestCopyRefusesOtherWriters(t *testing.T) {
	c, _, b := pair(t, mib)
	epoch, before := c.current().Epoch, b.image()
	for name, test := range map[string]struct {
		peer  string
		hello hello
	}{
		"other node":    {"c", hello{protocolVersion, epoch, 1, 1, mib, true, 0, 0}},
		"other epoch":   {"a", hello{protocolVersion, epoch + 1, 1, 1, mib, true, 0, 0}},
		"other version": {"a", hello{protocolVersion + 1, epoch, 1, 1, mib, true, 0, 0}},
		"smaller":       {"a", hello{protocolVersion, epoch, 1, 1, mib / 2, true, 0, 0}},
		"too large":     {"a", hello{protocolVersion, epoch, 1, 1, 2 * maxSize, true, 0, 0}},
	} {
		near, far, err := socketPair()
		c.must(err)
		out := message{kind: kindWrite, seq: 2, data: noise(blockSize)}.appendTo(jsonMessage(kindHello, test.hello).appendTo(nil))
		_, err = near.Write(message{kind: kindCut, seq: 2}.appendTo(out))
		c.must(err)
		c.disk("b").Accept(far, test.peer)
		if m, err := newParser(near, 0).next(); m.kind != kindRefused || !bytes.Equal(b.image(), before) {
			t.Errorf("%s: got %+v, %v, want a refusal and an unchanged image", name, m, err)
		}
		near.Close()
	}
}

// BenchmarkMirror measures a writer and a copy in one process, with real syncs.
func BenchmarkMirror(b *testing.B) {
	const size = 256 * mib
	c, disks := &cluster{t: b}, map[string]*Disk{}
	r := state.New(state.Record{ID: "disk", Writer: "a", Size: size, History: 16 * size, Copies: []state.Copy{{Node: "b"}}}, 1)
	var running sync.WaitGroup
	for _, id := range []string{"b", "a"} {
		memory, err := os.Create(filepath.Join(b.TempDir(), "memory"))
		c.must(err)
		peer := disks["b"]
		d, err := Open(Options{Dir: b.TempDir(), Node: id, Memory: memory, Dial: func(context.Context, string) (net.Conn, error) {
			near, far, err := socketPair()
			if err == nil {
				go peer.Accept(far, "a")
			}
			return near, err
		}})
		c.must(err)
		c.must(d.Apply(r))
		running.Go(func() { _ = d.Run(b.Context()) })
		disks[id] = d
	}
	b.Cleanup(running.Wait)
	c.await("a ticket", func() bool { return disks["b"].Status().Holds != 0 })
	w, data := disks["a"], noise(mib)
	for name, length := range map[string]int{"bulk": mib, "commit": 2 * blockSize} {
		b.Run(name, func(b *testing.B) {
			b.SetBytes(int64(length))
			b.ReportAllocs()
			for offset := int64(0); b.Loop(); offset = (offset + int64(length)) % size {
				_, err := w.WriteAt(data[:length], offset)
				if c.must(err); length < mib || offset%(16*mib) == 0 {
					c.must(w.Flush())
				}
			}
		})
	}
}
