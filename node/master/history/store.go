package history

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// historyKept bounds what the store has of one node, packed, in bytes: some
	// 20 000 entries. The oldest batches go first.
	historyKept = 1 << 20
	// historyBatch is the size, packed, from which on a batch gets no more entries.
	historyBatch = 24 << 10
	// historyNodes bounds how many nodes' batches are written at once.
	historyNodes = 16
	// historyTries bounds the attempts to write while another master does.
	historyTries = 4
	// maxPasts and maxPastBytes bound what a node may send at once.
	maxPasts     = 4096
	maxPastBytes = 1 << 20
	// maxPastData bounds what one entry has beside its message: every master keeps the
	// newest ones in memory.
	maxPastData = 16
	// maxUnpacked bounds a batch that is read.
	maxUnpacked = 16 << 20
)

// pastBatch is a record under history/<node>/<number>.
type pastBatch struct {
	// Log is the random name of the outbox that the entries are of.
	Log   string `json:"log,omitempty"`
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Entries as JSON, packed with gzip.
	Entries []byte `json:"entries"`
}

// pastCursor is the record under cursors/<node>: how far the store has a node's
// history. It is written in one transaction with the batch that it moves for, and
// only by who has read it: a batch that comes twice has its effect once.
type pastCursor struct {
	// Log is the random name of the node's outbox.
	Log      string `json:"log"`
	Sequence uint64 `json:"sequence"`
	// Writer is the master that has written last, by its run.
	Writer string `json:"writer,omitempty"`
	// Boots of the log's entries.
	Boots []workload.PastBoot `json:"boots,omitempty"`
	// Next is the number of the next batch, and Began that of the log's first.
	Next    uint64    `json:"next"`
	Began   uint64    `json:"began,omitempty"`
	Batches []pastRef `json:"batches"` // oldest first
}

// pastRef is a batch that is there.
type pastRef struct {
	Number uint64 `json:"n"`
	Last   uint64 `json:"last"`
	Bytes  int    `json:"bytes"`
}

// of is how far the history of a log is known. A cursor that was recreated from batches
// of an older version does not say of which log it is: the node's present one.
func (c pastCursor) of(log string) uint64 {
	if c.Log != "" && c.Log != log {
		return 0
	}
	return c.Sequence
}

func batchKey(id string, number uint64) string { return fmt.Sprintf("%s/%012d", id, number) }

// commit writes what waits of these nodes, in one transaction for all of them.
func (h *History) commit(ctx context.Context, ids ...string) error {
	h.writing.Lock()
	defer h.writing.Unlock()
	slices.Sort(ids)
	for some := range slices.Chunk(ids, historyNodes) {
		if err := h.commitSome(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

// pastWrite is what one transaction does for one node.
type pastWrite struct {
	id      string
	log     string
	at      uint64 // how far the store is before
	entries []workload.Past
	landed  []workload.Past // with a write that had failed
	taken   int             // of what waited
	ops     []store.Op
}

func (h *History) commitSome(ctx context.Context, ids []string) error {
	var lost error
	for try := range historyTries {
		var writes []pastWrite
		var ops []store.Op
		for _, id := range ids {
			w, err := h.write(ctx, id, try > 0)
			if err != nil {
				return err
			}
			if w.taken > 0 {
				writes = append(writes, w)
				ops = append(ops, w.ops...)
			}
		}
		if len(ops) > 0 {
			revision, err := h.opts.Store.Commit(ctx, ops...)
			lost = err
			switch {
			case errors.Is(err, store.ErrConflict), errors.Is(err, store.ErrExists), errors.Is(err, store.ErrNotFound):
				continue // another master was faster, or a node is gone
			case err != nil:
				h.doubt(writes)
				return err
			}
			if !h.closing { // then nobody follows any more
				lost = h.cursors.Wait(ctx, revision)
			}
		}
		for _, w := range writes {
			h.written(w)
		}
		return lost
	}
	return fmt.Errorf("%w (%d times)", lost, historyTries)
}

// doubt notes that nobody knows whether these writes are in the store.
func (h *History) doubt(writes []pastWrite) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range writes {
		if n := h.nodes[w.id]; n != nil && n.log == w.log && n.doubt == nil {
			n.doubt = &w.at
		}
	}
}

// dropStored leaves out what is in the store already.
func (h *History) dropStored(ctx context.Context, w *pastWrite, c store.Record[pastCursor], doubt *uint64) error {
	own := doubt != nil && c.Value.Writer == h.run
	landed := func(e workload.Past) bool { return own && e.Sequence > *doubt && e.Sequence <= w.at }
	if w.id == clusterPast && doubt != nil { // its lines have no numbers before they are written
		have, err := h.present(ctx, c, *doubt)
		if err != nil {
			return err
		}
		landed = func(e workload.Past) bool {
			return slices.ContainsFunc(have, func(o workload.Past) bool { return o.At.Equal(e.At) && o.Message == e.Message })
		}
	}
	w.landed = slices.DeleteFunc(slices.Clone(w.entries), func(e workload.Past) bool { return !landed(e) })
	w.entries = slices.DeleteFunc(w.entries, func(e workload.Past) bool { return landed(e) || e.Sequence > 0 && e.Sequence <= w.at })
	return nil
}

// write prepares what waits of one node; fresh: the mirror may know too little.
func (h *History) write(ctx context.Context, id string, fresh bool) (pastWrite, error) {
	c, _ := h.cursors.Get(id)
	if fresh {
		var err error
		if c, _, err = h.cursor(ctx, id); err != nil {
			return pastWrite{}, err
		}
	}
	if _, member := h.opts.Nodes.Get(id); !member && id != clusterPast {
		h.mu.Lock()
		delete(h.auditing, id)
		delete(h.nodes, id) // nobody asks for the history of a node that is gone
		h.mu.Unlock()
		return pastWrite{}, nil
	}
	h.mu.Lock()
	n := h.nodes[id]
	if n == nil {
		h.mu.Unlock()
		return pastWrite{}, nil
	}
	w := pastWrite{id: id, log: n.log, at: c.Value.of(n.log), entries: slices.Clone(n.pending), taken: len(n.pending)}
	doubt := n.doubt
	h.mu.Unlock()
	if err := h.dropStored(ctx, &w, c, doubt); err != nil {
		return w, err
	}
	if id == clusterPast { // each leader goes on with the numbers
		for k := range w.entries {
			w.entries[k].Sequence = w.at + 1 + uint64(k)
		}
	}
	if len(w.entries) == 0 {
		return w, nil
	}
	return w, h.prepare(ctx, &w, c)
}

// prepare makes the operations: the batch, the cursor, and the end of the oldest
// batches.
func (h *History) prepare(ctx context.Context, w *pastWrite, c store.Record[pastCursor]) error {
	next := c.Value
	next.Batches = slices.Clone(next.Batches)
	if next.Log != w.log {
		next.Log, next.Began, next.Boots = w.log, next.Next, nil
	}
	entries, number, revision := w.entries, next.Next, int64(0)
	if n := len(next.Batches) - 1; n >= 0 && next.Batches[n].Number >= next.Began && next.Batches[n].Bytes < historyBatch {
		have, err := h.batches.Get(ctx, batchKey(w.id, next.Batches[n].Number))
		if old, unpackErr := unpack(have.Value.Entries); err == nil && unpackErr == nil {
			entries, number, revision = append(old, entries...), next.Batches[n].Number, have.Revision
			next.Batches = next.Batches[:n]
		} else if errors.Is(err, store.ErrNoQuorum) {
			return err
		}
	}
	packed, err := pack(entries)
	if err != nil {
		return err
	}
	last := w.entries[len(w.entries)-1].Sequence
	batch := pastBatch{Log: w.log, First: entries[0].Sequence, Last: last, Entries: packed}
	key := batchKey(w.id, number)
	if revision == 0 {
		next.Next++
		w.ops = append(w.ops, h.batches.OpCreate(key, batch))
	} else {
		w.ops = append(w.ops, h.batches.OpUpdate(key, revision, batch))
	}
	next.Batches = append(next.Batches, pastRef{Number: number, Last: last, Bytes: len(packed)})
	var dropped []string
	for sizes(next.Batches) > h.kept && len(next.Batches) > 1 {
		key := batchKey(w.id, next.Batches[0].Number)
		w.ops, dropped = append(w.ops, h.batches.OpDelete(key, store.AnyRevision)), append(dropped, key)
		next.Batches = next.Batches[1:]
	}
	if err := h.keepImportant(ctx, w, dropped); err != nil {
		return err
	}
	next.Writer, next.Sequence, next.Boots = h.run, last, workload.AddBoots(next.Boots, w.entries)
	w.ops = append(w.ops, h.cursors.OpPut(w.id, c.Revision, next))
	if w.id != clusterPast {
		w.ops = append(w.ops, h.opts.Nodes.Collection.OpCheck(w.id, store.AnyRevision))
	}
	return nil
}

func sizes(refs []pastRef) (n int) {
	for _, r := range refs {
		n += r.Bytes
	}
	return n
}

// written takes what was written out of what waits.
func (h *History) written(w pastWrite) {
	h.mu.Lock()
	if n := h.nodes[w.id]; n != nil && n.log == w.log {
		n.pending = append([]workload.Past(nil), n.pending[min(w.taken, len(n.pending)):]...)
		n.bytes, n.doubt = 0, nil
		for _, e := range n.pending {
			n.bytes += sizeOf(e)
		}
	}
	h.mu.Unlock()
	h.recordAudit(w.id, append(w.landed, w.entries...))
}

func pack(entries []workload.Past) ([]byte, error) {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	err := errors.Join(json.NewEncoder(z).Encode(entries), z.Close())
	return b.Bytes(), err
}

func unpack(packed []byte) ([]workload.Past, error) {
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	var out []workload.Past
	return out, json.NewDecoder(io.LimitReader(z, maxUnpacked)).Decode(&out)
}

// tidyHistory bounds what a node says.
func tidyHistory(in *workload.History) error {
	if in.Log == "" || len(in.Log) > 64 || len(in.Entries) > maxPasts {
		return topology.Invalidf("a log of %d bytes, %d entries", len(in.Log), len(in.Entries))
	}
	size, last := 0, uint64(0)
	for k := range in.Entries {
		e := &in.Entries[k]
		if e.Sequence <= last {
			return topology.Invalidf("entry %d follows %d", e.Sequence, last)
		}
		last = e.Sequence
		e.Message, e.Topic, e.Severity, e.Kind, e.Boot = validate.Message(e.Message), topology.Shorten(e.Topic), topology.Shorten(e.Severity), topology.Shorten(e.Kind), topology.Shorten(e.Boot)
		if len(e.Data) > maxPastData {
			return topology.Invalidf("entry %d has %d data, at most %d", e.Sequence, len(e.Data), maxPastData)
		}
		data := e.Data
		e.Data = nil
		for k, v := range data {
			if e.Data == nil {
				e.Data = make(map[string]string, len(data))
			}
			e.Data[topology.Shorten(k)] = validate.Message(v)
		}
		if e.Gap != nil {
			e.Gap.Why = validate.Message(e.Gap.Why)
		}
		size += sizeOf(*e)
	}
	if size > maxPastBytes {
		return topology.Invalidf("%d bytes, at most %d", size, maxPastBytes)
	}
	return nil
}

// sizeOf is about what an entry has as JSON.
func sizeOf(e workload.Past) int {
	n := 128 + len(e.Message) + len(e.Topic)
	for k, v := range e.Data {
		n += len(k) + len(v) + 6
	}
	return n
}

// forget removes what is left of nodes that are gone. Only the leader does.
func (h *History) forget(ctx context.Context, fence store.Op) {
	for _, c := range h.cursors.All() {
		if _, ok := h.opts.Nodes.Get(c.Key); ok || c.Key == clusterPast {
			continue
		}
		ops := []store.Op{fence, h.opts.Nodes.Collection.OpCheck(c.Key, 0), h.cursors.Collection.OpDelete(c.Key, c.Revision)}
		if r, _ := h.important.GetStale(ctx, c.Key); r.Revision != 0 {
			ops = append(ops, h.important.OpDelete(c.Key, r.Revision))
		}
		for _, r := range c.Value.Batches {
			ops = append(ops, h.batches.OpDelete(batchKey(c.Key, r.Number), store.AnyRevision))
		}
		if _, err := h.opts.Store.Commit(ctx, ops...); err != nil && ctx.Err() == nil && !errors.Is(err, store.ErrExists) {
			h.opts.Logger.Warn("the history of a removed node is not removed", "node", c.Key, "error", err)
		}
	}
}

// cursor reads a node's cursor as the majority knows it; ok: there is a record. One that
// cannot be read is recreated from the batches.
func (h *History) cursor(ctx context.Context, id string) (c store.Record[pastCursor], ok bool, err error) {
	c, err = h.cursors.Collection.Get(ctx, id)
	switch {
	case errors.Is(err, store.ErrNotFound):
		return c, false, nil
	case errors.Is(err, store.ErrUnreadable):
		c.Value, err = h.rebuild(ctx, id, c.Revision)
	}
	return c, err == nil, err
}

// rebuild returns what the batches that can be read say of a node's cursor, which was
// written last at a revision.
func (h *History) rebuild(ctx context.Context, id string, revision int64) (pastCursor, error) {
	rows, _, err := store.NewCollection[pastBatch](h.opts.Store, "history/"+id, "history").List(ctx)
	if err != nil && !errors.Is(err, store.ErrUnreadable) {
		return pastCursor{}, fmt.Errorf("find out how far the history of node %s is kept: %w", id, err)
	}
	// Each batch came with a write of the cursor, so all their numbers are below its
	// revision, also those of batches that cannot be read.
	c := pastCursor{Next: uint64(revision)}
	for _, r := range rows {
		number, err := strconv.ParseUint(r.Key, 10, 64)
		entries, unpackErr := unpack(r.Value.Entries)
		if err != nil || unpackErr != nil {
			continue
		}
		if r.Value.Log != c.Log {
			c.Log, c.Began, c.Boots = r.Value.Log, number, nil
		}
		c.Sequence, c.Boots = r.Value.Last, workload.AddBoots(c.Boots, entries)
		c.Batches = append(c.Batches, pastRef{Number: number, Last: r.Value.Last, Bytes: len(r.Value.Entries)})
	}
	return c, nil
}

// present returns what the store has of a node's present log behind a sequence.
func (h *History) present(ctx context.Context, c store.Record[pastCursor], after uint64) ([]workload.Past, error) {
	now := c
	now.Value.Batches = slices.DeleteFunc(slices.Clone(c.Value.Batches), func(r pastRef) bool { return r.Number < c.Value.Began || r.Last <= after })
	entries, err := h.read(ctx, now, math.MaxInt)
	return slices.DeleteFunc(entries, func(e workload.Past) bool { return e.Sequence <= after }), err
}

// read returns what the store has of a node, oldest first: at least the newest limit
// entries, by whole batches, so that a long history does not fill the memory of who
// asks for a page of it. A batch that cannot be read is left out: it must not hide the
// others, nor the history of other nodes.
func (h *History) read(ctx context.Context, c store.Record[pastCursor], limit int) ([]workload.Past, error) {
	var out []workload.Past
	for _, r := range slices.Backward(c.Value.Batches) {
		if len(out) >= limit {
			break
		}
		b, err := h.batches.GetStale(ctx, batchKey(c.Key, r.Number))
		if errors.Is(err, store.ErrNotFound) {
			continue // it went meanwhile
		}
		if err != nil && !errors.Is(err, store.ErrUnreadable) {
			return out, err
		}
		entries, unpackErr := unpack(b.Value.Entries)
		if err := cmp.Or(err, unpackErr); err != nil {
			h.opts.Logger.Error("a part of a node's history cannot be read and is left out", "node", c.Key, "last", r.Last, "error", err)
			continue
		}
		out = append(entries, out...)
	}
	return out, nil
}

// Remembered is one thing that happened, and where: the name of a node, or empty.
type Remembered struct {
	Node string
	workload.Past
}

// Remember returns what the store has of a node by its name or id, or of all for
// "", since a time, oldest first; of each node at least the newest limit entries.
// Times are corrected as far as is known.
func (h *History) Remember(ctx context.Context, node string, since time.Time, limit int) ([]Remembered, error) {
	var out []Remembered
	for _, c := range h.cursors.All() {
		name := ""
		if n, ok := h.opts.Nodes.Get(c.Key); ok {
			name = n.Value.Name
		}
		if node != "" && c.Key != clusterPast && node != name && node != c.Key {
			continue
		}
		entries, err := h.read(ctx, c, limit)
		if err != nil {
			return nil, err
		}
		if len(entries) < limit {
			entries = append(h.readImportant(ctx, c.Key), entries...)
		}
		workload.CorrectTimes(entries, workload.Past{})
		for _, e := range entries {
			r := Remembered{name, e}
			if c.Key == clusterPast {
				r.Node, r.Sequence = e.Data["node"], 0
			}
			if (node == "" || node == r.Node || node == c.Key) && !e.At.Before(since) {
				out = append(out, r)
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Remembered) int { return a.At.Compare(b.At) })
	return out, nil
}
