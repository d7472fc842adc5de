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
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/master/validate"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// historyKept is the maximum compressed size in bytes of a node's history, about 20,000 entries. The oldest batches
	// are deleted first.
	historyKept = 1 << 20
	// historyBatch is the compressed size at which a batch is considered full.
	historyBatch = 24 << 10
	// historyTail is the compressed size up to which new entries are appended to the newest batch, which is rewritten
	// each time.
	historyTail = 2 << 10
	// historyNodes limits the number of nodes per transaction.
	historyNodes = 12
	// historyTries limits the write attempts on conflicts with other masters.
	historyTries = 4
	// maxPasts and maxPastBytes limit the size of one request from a node.
	maxPasts     = 4096
	maxPastBytes = 1 << 20
	// maxPastData limits the data fields per entry, because every master keeps recent entries in memory.
	maxPastData = 16
	// maxUnpacked limits the decompressed size of a batch.
	maxUnpacked = 16 << 20
)

// pastBatch is a record under history/<node>/<number>.
type pastBatch struct {
	// Log is the random name of the outbox that the entries came from.
	Log   string `json:"log,omitempty"`
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
	// Entries is gzip-compressed JSON.
	Entries []byte `json:"entries"`
}

// pastCursor is the record under cursors/<node> that tracks how much of a node's history is stored. It is updated by
// compare-and-swap in the same transaction as the batch, which makes writes idempotent.
type pastCursor struct {
	// Log is the random name of the node's outbox.
	Log      string `json:"log"`
	Sequence uint64 `json:"sequence"`
	// Writer is the run ID of the master that wrote last.
	Writer string `json:"writer,omitempty"`
	// Boots lists the boots that the log's entries belong to.
	Boots []workload.PastBoot `json:"boots,omitempty"`
	// Next is the number of the next batch, and Began the number of the current log's first batch.
	Next    uint64    `json:"next"`
	Began   uint64    `json:"began,omitempty"`
	Batches []pastRef `json:"batches"` // oldest first
}

// pastRef refers to a stored batch.
type pastRef struct {
	Number uint64 `json:"n"`
	Last   uint64 `json:"last"`
	Bytes  int    `json:"bytes"`
}

// of returns the last stored sequence number of a log. A cursor rebuilt from an older version's batches has no log name
// and is assumed to refer to the node's current log.
func (c pastCursor) of(log string) uint64 {
	if c.Log != "" && c.Log != log {
		return 0
	}
	return c.Sequence
}

// mergeable returns how many of the newest batches the next write combines with its entries. Most writes rewrite only a
// small tail. A tail that has outgrown historyTail is merged into the batch before it, unless either is full.
func (c pastCursor) mergeable() int {
	below := func(back, bytes int) bool {
		n := len(c.Batches) - back
		return n >= 0 && c.Batches[n].Number >= c.Began && c.Batches[n].Bytes < bytes
	}
	switch {
	case below(1, historyTail):
		return 1
	case below(1, historyBatch) && below(2, historyBatch):
		return 2
	}
	return 0
}

func batchKey(id string, number uint64) string { return fmt.Sprintf("%s/%012d", id, number) }

// commit writes the buffered entries of the given nodes, up to historyNodes nodes per transaction.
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

// pastWrite is one node's part of a transaction.
type pastWrite struct {
	id      string
	log     string
	at      uint64 // stored sequence number before the write
	entries []workload.Past
	landed  []workload.Past // committed by an earlier write that returned an error
	taken   int             // number of buffered entries consumed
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
				continue // another master wrote first, or a node was removed
			case err != nil:
				h.markUncertain(writes)
				return err
			}
			if !h.closing { // the mirror no longer updates during shutdown
				lost = h.cursors.Wait(ctx, revision)
			}
		}
		for _, w := range writes {
			h.written(w)
		}
		return lost
	}
	return fmt.Errorf("%w (after %d attempts)", lost, historyTries)
}

// markUncertain records that the outcome of these writes is unknown.
func (h *History) markUncertain(writes []pastWrite) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, w := range writes {
		if n := h.nodes[w.id]; n != nil && n.log == w.log && n.uncertain == nil {
			n.uncertain = &w.at
		}
	}
}

// dropStored removes from w the entries that are already stored.
func (h *History) dropStored(ctx context.Context, w *pastWrite, c store.Record[pastCursor], uncertain *uint64) error {
	own := uncertain != nil && c.Value.Writer == h.run
	landed := func(e workload.Past) bool { return own && e.Sequence > *uncertain && e.Sequence <= w.at }
	if w.id == clusterPast && uncertain != nil { // cluster events get sequence numbers only when written
		have, err := h.present(ctx, c, *uncertain)
		if err != nil {
			return err
		}
		landed = func(e workload.Past) bool {
			return slices.ContainsFunc(have, func(o workload.Past) bool {
				return o.At.Equal(e.At) && o.Message == e.Message
			})
		}
	}
	w.landed = slices.DeleteFunc(slices.Clone(w.entries), func(e workload.Past) bool { return !landed(e) })
	w.entries = slices.DeleteFunc(w.entries, func(e workload.Past) bool {
		return landed(e) || e.Sequence > 0 && e.Sequence <= w.at
	})
	return nil
}

// write prepares the write of one node's buffered entries. If fresh is set, the cursor is read from the store because
// the mirror may be stale.
func (h *History) write(ctx context.Context, id string, fresh bool) (pastWrite, error) {
	c, _ := h.cursors.Get(id)
	if fresh {
		var err error
		if c, _, err = h.cursor(ctx, id); err != nil {
			return pastWrite{}, err
		}
	}
	if !h.opts.Nodes.Has(id) && id != clusterPast {
		h.mu.Lock()
		delete(h.auditing, id)
		delete(h.nodes, id) // discard the history of a removed node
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
	uncertain := n.uncertain
	h.mu.Unlock()
	if err := h.dropStored(ctx, &w, c, uncertain); err != nil {
		return w, err
	}
	if id == clusterPast { // continue the previous leader's numbering
		for k := range w.entries {
			w.entries[k].Sequence = w.at + 1 + uint64(k)
		}
	}
	if len(w.entries) == 0 {
		return w, nil
	}
	return w, h.prepare(ctx, &w, c)
}

// prepare builds the operations that write the batch, advance the cursor and delete the oldest batches.
func (h *History) prepare(ctx context.Context, w *pastWrite, c store.Record[pastCursor]) error {
	next := c.Value
	next.Batches = slices.Clone(next.Batches)
	if next.Log != w.log {
		next.Log = w.log
		next.Began = next.Next
		next.Boots = nil
	}
	entries := w.entries
	number := next.Next
	revision := int64(0)
	for range next.mergeable() {
		n := len(next.Batches) - 1
		have, err := h.batches.Get(ctx, batchKey(w.id, next.Batches[n].Number))
		if errors.Is(err, store.ErrNoQuorum) {
			return err
		}
		old, unpackErr := unpack(have.Value.Entries)
		if err != nil || unpackErr != nil {
			break
		}
		if revision != 0 {
			w.ops = append(w.ops, h.batches.OpDelete(batchKey(w.id, number), revision))
		}
		entries = append(old, entries...)
		number = next.Batches[n].Number
		revision = have.Revision
		next.Batches = next.Batches[:n]
	}
	packed, err := pack(entries)
	if err != nil {
		return err
	}
	last := w.entries[len(w.entries)-1].Sequence
	batch := pastBatch{Log: w.log, First: entries[0].Sequence, Last: last, Entries: packed}
	if revision == 0 {
		next.Next++
	}
	w.ops = append(w.ops, mirror.OpPut(h.batches, batchKey(w.id, number), revision, batch))
	next.Batches = append(next.Batches, pastRef{Number: number, Last: last, Bytes: len(packed)})
	var dropped []string
	for sizes(next.Batches) > h.kept && len(next.Batches) > 1 {
		key := batchKey(w.id, next.Batches[0].Number)
		w.ops = append(w.ops, h.batches.OpDelete(key, store.AnyRevision))
		dropped = append(dropped, key)
		next.Batches = next.Batches[1:]
	}
	if err := h.keepImportant(ctx, w, dropped); err != nil {
		return err
	}
	next.Writer = h.run
	next.Sequence = last
	next.Boots = workload.AddBoots(next.Boots, w.entries)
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

// written removes committed entries from the buffer.
func (h *History) written(w pastWrite) {
	h.mu.Lock()
	if n := h.nodes[w.id]; n != nil && n.log == w.log {
		n.pending = append([]workload.Past(nil), n.pending[min(w.taken, len(n.pending)):]...)
		n.bytes = 0
		n.uncertain = nil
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
	err = json.NewDecoder(io.LimitReader(z, maxUnpacked)).Decode(&out)
	return out, err
}

// tidyHistory validates the history that a node sent and truncates long fields.
func tidyHistory(in *workload.History) error {
	if in.Log == "" || len(in.Log) > 64 || len(in.Entries) > maxPasts {
		return topology.Invalidf("invalid log name (%d bytes) or too many entries (%d)", len(in.Log), len(in.Entries))
	}
	size := 0
	last := uint64(0)
	for k := range in.Entries {
		e := &in.Entries[k]
		if e.Sequence <= last {
			return topology.Invalidf("entry %d is out of order: it follows entry %d", e.Sequence, last)
		}
		last = e.Sequence
		e.Message = validate.Message(e.Message)
		e.Topic = topology.Shorten(e.Topic)
		e.Severity = topology.Shorten(e.Severity)
		e.Kind = topology.Shorten(e.Kind)
		e.Boot = topology.Shorten(e.Boot)
		if len(e.Data) > maxPastData {
			return topology.Invalidf("entry %d has %d data fields: the limit is %d",
				e.Sequence, len(e.Data), maxPastData)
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
		return topology.Invalidf("entries total %d bytes: the limit is %d", size, maxPastBytes)
	}
	return nil
}

// sizeOf estimates the size of an entry as JSON.
func sizeOf(e workload.Past) int {
	n := 128 + len(e.Message) + len(e.Topic)
	for k, v := range e.Data {
		n += len(k) + len(v) + 6
	}
	return n
}

// forget deletes the history of removed nodes. Only the leader calls it.
func (h *History) forget(ctx context.Context, fence store.Op) {
	for _, c := range h.cursors.All() {
		if h.opts.Nodes.Has(c.Key) || c.Key == clusterPast {
			continue
		}
		ops := []store.Op{
			fence,
			h.opts.Nodes.Collection.OpCheck(c.Key, 0),
			h.cursors.Collection.OpDelete(c.Key, c.Revision),
		}
		if r, _ := h.important.GetStale(ctx, c.Key); r.Revision != 0 {
			ops = append(ops, h.important.OpDelete(c.Key, r.Revision))
		}
		for _, r := range c.Value.Batches {
			ops = append(ops, h.batches.OpDelete(batchKey(c.Key, r.Number), store.AnyRevision))
		}
		_, err := h.opts.Store.Commit(ctx, ops...)
		staleCache := errors.Is(err, store.ErrExists) || errors.Is(err, store.ErrNotFound)
		if err != nil && ctx.Err() == nil && !staleCache {
			h.opts.Logger.Warn("cannot delete history of removed node", "node", c.Key, "error", err)
		}
	}
}

// cursor reads a node's cursor with a quorum read; ok reports whether it exists. An unreadable cursor is rebuilt from
// the batches.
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

// rebuild reconstructs a node's cursor from its readable batches. revision is the revision of the damaged cursor.
func (h *History) rebuild(ctx context.Context, id string, revision int64) (pastCursor, error) {
	rows, _, err := records.Readable(ctx, store.NewCollection[pastBatch](h.opts.Store, "history/"+id, "history"))
	if err != nil {
		return pastCursor{}, fmt.Errorf("rebuild history cursor of node %s: %w", id, err)
	}
	// Every batch was written together with the cursor, so all batch numbers, including those of unreadable batches,
	// are below the cursor's revision.
	c := pastCursor{Next: uint64(revision)}
	for _, r := range rows {
		number, err := strconv.ParseUint(r.Key, 10, 64)
		entries, unpackErr := unpack(r.Value.Entries)
		if err != nil || unpackErr != nil {
			continue
		}
		if r.Value.Log != c.Log {
			c.Log = r.Value.Log
			c.Began = number
			c.Boots = nil
		}
		c.Sequence = r.Value.Last
		c.Boots = workload.AddBoots(c.Boots, entries)
		c.Batches = append(c.Batches, pastRef{Number: number, Last: r.Value.Last, Bytes: len(r.Value.Entries)})
	}
	return c, nil
}

// present returns the stored entries of a node's current log that follow the sequence number after.
func (h *History) present(ctx context.Context, c store.Record[pastCursor], after uint64) ([]workload.Past, error) {
	beforeStart := func(r pastRef) bool { return r.Number < c.Value.Began }
	c.Value.Batches = slices.DeleteFunc(slices.Clone(c.Value.Batches), beforeStart)
	// Read one batch more, because the tail may have been merged into it since the cursor was read.
	for len(c.Value.Batches) > 1 && c.Value.Batches[1].Last <= after {
		c.Value.Batches = c.Value.Batches[1:]
	}
	entries, err := h.read(ctx, c, math.MaxInt)
	return slices.DeleteFunc(entries, func(e workload.Past) bool { return e.Sequence <= after }), err
}

// read returns at least the newest limit entries of a node, oldest first. It loads only the batches it needs, to bound
// memory use. It skips unreadable batches, so that they do not hide the remaining history.
func (h *History) read(ctx context.Context, c store.Record[pastCursor], limit int) ([]workload.Past, error) {
	var out []workload.Past
	var newer pastBatch
	for _, r := range slices.Backward(c.Value.Batches) {
		if len(out) >= limit {
			break
		}
		b, err := h.batches.GetStale(ctx, batchKey(c.Key, r.Number))
		if errors.Is(err, store.ErrNotFound) {
			continue // deleted concurrently
		}
		if err != nil && !errors.Is(err, store.ErrUnreadable) {
			return out, err
		}
		entries, unpackErr := unpack(b.Value.Entries)
		if err := cmp.Or(err, unpackErr); err != nil {
			h.opts.Logger.Error("skipping unreadable batch of node history",
				"node", c.Key, "last", r.Last, "error", err)
			continue
		}
		if r.Last < newer.First && newer.First <= b.Value.Last {
			// The newer batch was merged into this one after it was read.
			out = nil
		}
		out = append(entries, out...)
		newer = b.Value
	}
	return out, nil
}

// Event is a history entry with the name of its node, which is empty for cluster-wide events.
type Event struct {
	Node string
	workload.Past
}

// Events returns the stored entries since the given time, oldest first, including at least the newest limit entries
// of each node. node is a name or ID, or "" for all nodes. Timestamps are corrected where the clock error is known.
func (h *History) Events(ctx context.Context, node string, since time.Time, limit int) ([]Event, error) {
	var out []Event
	for _, c := range h.cursors.All() {
		n, _ := h.opts.Nodes.Get(c.Key)
		name := n.Value.Name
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
			r := Event{Node: name, Past: e}
			if c.Key == clusterPast {
				r.Node = e.Data["node"]
				r.Sequence = 0
				r.Data = maps.Clone(e.Data)
				delete(r.Data, "node")
			}
			if (node == "" || node == r.Node || node == c.Key) && !e.At.Before(since) {
				out = append(out, r)
			}
		}
	}
	lean.SortStableFunc(out, func(a, b Event) int { return a.At.Compare(b.At) })
	return out, nil
}
