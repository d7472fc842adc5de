package packs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/scratch"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

const (
	// maxRecent limits the new chunks that a backup remembers. A duplicate of an earlier one is stored again.
	maxRecent = 48_000
	// A pack is small below this fraction of a full one. Small packs are merged once a backup has more than maxSmall.
	smallFraction, maxSmall = 128, 64
	// maxPackAge finishes a pack that fills slowly, or not at all while the node sends another volume. A target removes
	// an upload that has been idle for a day.
	maxPackAge = 6 * time.Hour
)

// ErrRetired means that a backup cannot be completed, because another master has retired one of its packs.
var ErrRetired = errors.New("one of its packs was removed or found damaged meanwhile")

// Options configures a backup.
type Options struct {
	// Secret must be known only to the masters. With another one, everything is uploaded again.
	Secret []byte
	// Recipient is the public key to which the packs are encrypted.
	Recipient string
	// Check returns an error for an entry that could not be restored.
	Check func(*tar.Header) error
}

// Writer makes one backup. The caller calls Store, completes the upload of the index, calls Claim, and only then
// publishes the backup. It must close the Writer.
type Writer struct {
	repository *Repository
	Options
	key       secret
	identify  func([]byte) chunkID
	chunkSize int

	// stored has what the target had at the start. The new packs are added to its list when they are finished.
	stored *catalog
	stamps scratch.Buffer
	// needed is true for the elements of stored.chunks that the backup uses.
	needed []bool
	recent map[chunkID]location
	// unstamped means that a file with content had no stamp.
	unstamped bool
	// last has the parts of the file that was just read. The next entry shows whether its stamp is valid.
	last []part

	frames *framer
	// open is the pack that receives new chunks, or nil. finishing completes the one before it meanwhile.
	open      *upload
	finishing *errgroup.Group
	uploads   []*upload
}

// Begin learns from the target what it already has, including the packs of interrupted backups.
func (r *Repository) Begin(ctx context.Context, o Options) (*Writer, error) {
	// The IDs depend on the recipient, so that a backup never needs a pack that its recovery key cannot open.
	key := secret(o.Secret).derive(r.Series + " " + o.Recipient)
	w := &Writer{
		repository: r,
		Options:    o,
		key:        key,
		identify:   key.identifier(),
		chunkSize:  cmp.Or(r.chunkSize, maxChunk),
		stamps:     scratch.Buffer{Dir: r.Scratch},
		recent:     map[chunkID]location{},
	}
	inUse, err := r.allClaimed(ctx)
	if err != nil {
		return nil, err
	}
	held, err := r.list(ctx)
	if err != nil {
		return nil, err
	}
	reusable := slices.DeleteFunc(slices.Sorted(maps.Keys(held)), func(name packName) bool {
		return held[name].retired || held[name].tableSize == 0 || inUse[name].wasteful
	})
	if w.frames, err = newFramer(); err != nil {
		return nil, err
	}
	if w.stored, err = r.loadCatalog(ctx, key, reusable, held); err != nil {
		return nil, err
	}
	w.needed = make([]bool, w.stored.chunks.Len())
	if err := w.stored.writeStamps(&w.stamps); err != nil {
		w.Close()
		return nil, err
	}
	return w, nil
}

// Close deletes the temporary files.
func (w *Writer) Close() {
	w.stored.close()
	w.stamps.Close()
}

// Stamps returns the stamps of the files whose content Store does not need, in ascending order. See [capture.ReadStamps].
func (w *Writer) Stamps() *io.SectionReader { return w.stamps.Reader() }

// Store reads the tar archive of a volume to its end, uploads the content that the target lacks, and writes the
// unencrypted index. progress receives the sizes of the files as they are done.
func (w *Writer) Store(ctx context.Context, archive io.Reader, index io.Writer, progress func(bytes int64)) error {
	lines, err := newIndexWriter(index, w.key, w.chunkSize)
	if err != nil {
		return err
	}
	w.finishing, ctx = errgroup.WithContext(ctx)
	w.finishing.SetLimit(1)
	err = w.addAll(ctx, bufio.NewReaderSize(agingReader{w, ctx, archive}, 64<<10), lines, progress)
	if err == nil {
		w.finishPack(ctx)
	} else if w.open != nil {
		_ = w.open.abort(err) // err is the cause
	}
	if err = cmp.Or(w.finishing.Wait(), err); err != nil {
		return err
	}

	for _, u := range w.uploads {
		w.stored.packs = append(w.stored.packs, catalogPack{packInfo: u.packInfo, weight: u.weighed, used: u.weighed})
	}
	return lines.close(w.stored.packs)
}

// agingReader finishes the open pack of a Writer when it reaches maxPackAge during a Read. Store does not use the pack then.
type agingReader struct {
	w   *Writer
	ctx context.Context
	in  io.Reader
}

func (r agingReader) Read(b []byte) (int, error) {
	if r.w.open != nil && time.Since(r.w.open.started) >= maxPackAge {
		r.w.finishPack(r.ctx)
	}
	if r.w.open == nil {
		return r.in.Read(b)
	}
	finished := make(chan struct{})
	timer := time.AfterFunc(maxPackAge-time.Since(r.w.open.started), func() {
		defer close(finished)
		r.w.finishPack(r.ctx)
	})
	n, err := r.in.Read(b)
	if !timer.Stop() {
		<-finished
	}
	return n, err
}

func (w *Writer) addAll(ctx context.Context, in io.Reader, lines *indexWriter, progress func(int64)) error {
	archive := tarstream.NewReader(in)
	for ctx.Err() == nil {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			if _, err := io.Copy(io.Discard, in); err != nil { // the sender may still report a failure
				return err
			}
			return w.rememberLast(ctx)
		} else if err != nil {
			return err
		}
		if h.Typeflag == tarstream.TypeLabel && h.Name == tarstream.TornLabel {
			w.last = nil
		}
		if err := w.rememberLast(ctx); err != nil {
			return err
		}
		if !belongsInIndex(h) {
			continue
		}
		e, err := entryOf(h)
		if err = cmp.Or(err, w.Check(h)); err != nil {
			return fmt.Errorf("it could not be restored: %.200q: %w", h.Name, err)
		}
		if e.isRegular() {
			if err := w.addFile(ctx, &e, h, archive, progress); err != nil {
				return err
			}
		}
		if err := lines.add(e); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// belongsInIndex is false for labels, and for the list of deletions with which a capture's archive may end.
func belongsInIndex(h *tar.Header) bool {
	isList := h.Size > 0 && tarstream.RevisionOf(h).Deleted
	return h.Typeflag != tarstream.TypeLabel && !isList
}

// addFile stores the content of a regular file, and completes its entry.
func (w *Writer) addFile(ctx context.Context, e *entry, h *tar.Header, content io.Reader, progress func(int64)) error {
	c, err := tarstream.ContentOf(h)
	if err != nil {
		return fmt.Errorf("%.200q: %w", h.Name, err)
	}
	if c.Omitted {
		progress(c.Size)
		return w.addOmitted(e, c)
	}

	var chunks []chunk
	for left := c.Size; left > 0; left -= int64(w.chunkSize) {
		data, err := w.frames.read(content, int(min(left, int64(w.chunkSize))))
		if err != nil {
			return err
		}
		added, err := w.addChunk(ctx, data)
		if err != nil {
			return err
		}
		chunks = append(chunks, added)
		progress(int64(len(data)))
	}
	sparse := tarstream.IsSparse(h)
	e.setContent(c.Size, sparse, chunks)
	if len(chunks) == 0 {
		return nil
	} else if c.Stamp == (capture.Stamp{}) {
		w.unstamped = true
		return nil
	}
	w.last = partsOf(c.Stamp, sparse, chunks)
	return nil
}

// addOmitted completes the entry of a file whose stamp is in Stamps.
func (w *Writer) addOmitted(e *entry, c tarstream.Content) error {
	parts, err := w.stored.file(c.Stamp)
	if err != nil {
		return err
	}
	wanted := (c.Size + int64(w.chunkSize) - 1) / int64(w.chunkSize)
	complete := len(parts) > 0 && int64(len(parts)) == wanted
	chunks := make([]chunk, len(parts))
	for i, p := range parts {
		w.stored.packs[p.pack].used += int64(partRecord)
		var found bool
		if chunks[i], found, err = w.reuse(p.id); err != nil {
			return err
		}
		isZeros := p.id == chunkID{}
		complete = complete && (found || isZeros)
	}
	if !complete {
		return fmt.Errorf("the node omitted the content of %.200q, which the target does not have", e.name)
	}
	e.setContent(c.Size, parts[0].position&sparsePart != 0, chunks)
	return nil
}

// reuse returns a chunk that the target already had, and notes that the backup needs it.
func (w *Writer) reuse(id chunkID) (_ chunk, found bool, _ error) {
	copies, i, err := w.stored.find(id)
	if len(copies) == 0 {
		return chunk{}, false, err
	}
	c := copies[0]
	if !w.needed[i] {
		w.needed[i] = true
		w.stored.packs[c.pack].used += int64(c.length)
	}
	return c, true, nil
}

// addChunk stores the chunk that w.frames has just read, unless the target has it.
func (w *Writer) addChunk(ctx context.Context, data []byte) (chunk, error) {
	if len(data) == w.chunkSize && data[0] == 0 && bytes.Count(data, []byte{0}) == len(data) {
		return chunk{}, nil
	}
	id := w.identify(data)
	if c, found, err := w.reuse(id); found || err != nil {
		return c, err
	} else if where, found := w.recent[id]; found {
		return chunk{id, where}, nil
	}

	if err := w.makeRoom(ctx); err != nil {
		return chunk{}, err
	}
	c, err := w.open.add(id, func(out io.Writer) (int, error) { return w.frames.compress(out, id, len(data)) })
	if len(w.recent) == maxRecent {
		clear(w.recent)
	}
	w.recent[id] = c.location
	return c, err
}

// rememberLast records the chunks of the last file in the table of the open pack, so that later backups need not read it.
func (w *Writer) rememberLast(ctx context.Context) error {
	if len(w.last) == 0 {
		return nil
	}
	// A full pack still takes the record of its last file, which then survives an interruption together with the pack.
	if w.open == nil || len(w.open.parts) >= maxRecords {
		if err := w.makeRoom(ctx); err != nil {
			return err
		}
	}
	w.open.parts = append(w.open.parts, w.last...)
	w.last = nil
	return nil
}

func (w *Writer) packSize() int64 { return int64(cmp.Or(w.repository.packSize, maxPack)) }

// makeRoom ensures that there is an open pack which is not full.
func (w *Writer) makeRoom(ctx context.Context) (err error) {
	if u := w.open; u != nil {
		full := int64(u.length) >= w.packSize() || len(u.chunks)+len(u.parts) >= maxRecords
		if !full {
			return nil
		}
		w.finishPack(ctx)
	}
	w.open, err = w.repository.startUpload(ctx, w.Recipient, uint32(len(w.stored.packs)+len(w.uploads)))
	return err
}

// finishPack completes the open pack in the background, once the one before it is complete.
func (w *Writer) finishPack(ctx context.Context) {
	u := w.open
	if u == nil {
		return
	}
	w.open = nil
	w.uploads = append(w.uploads, u)
	end := w.frames.end()
	sent := u.sent
	w.finishing.Go(func() error {
		err := w.repository.finishUpload(ctx, w.key, u, end)
		*u = upload{table: table{packInfo: u.packInfo}, weighed: u.weight()} // frees its records and buffers
		return err
	})
	if target.BuffersUploads(w.repository.Target) { // two uploads at once would take twice the memory
		<-sent
	}
}

// Settled reports whether another backup of the unchanged volume would be the same. That is not so if a file had no stamp
// and can therefore change without a trace, or if the next backup would release a wasteful pack.
func (w *Writer) Settled() bool {
	return !w.unstamped && !slices.ContainsFunc(w.claim(), func(p claimed) bool { return p.wasteful })
}

// Bytes returns the size of the packs that the backup needs, and of those among them that Store has uploaded.
func (w *Writer) Bytes() (needed, added int64) {
	for _, p := range w.claim() {
		needed += p.size
	}
	for _, u := range w.uploads {
		added += u.size
	}
	return needed, added
}

// claim returns the packs that the backup needs. One is wasteful if less than half of it is needed, which bounds the
// unneeded bytes, or if it is one of many small ones, which bounds the number of packs.
func (w *Writer) claim() (packs []claimed) {
	isSmall := func(p catalogPack) bool { return p.weight < w.packSize()/smallFraction }
	small := 0
	for _, p := range w.stored.packs {
		if p.used > 0 && isSmall(p) {
			small++
		}
	}
	for _, p := range w.stored.packs {
		mostlyUnneeded := 2*p.used < p.weight
		oneOfMany := small > maxSmall && isSmall(p)
		if p.used > 0 {
			packs = append(packs, claimed{p.packInfo, mostlyUnneeded || oneOfMany})
		}
	}
	return packs
}

// Claim protects the backup's packs for as long as its index exists. index is the name of that object, relative to the
// cluster's directory. After an error, the backup must not be published.
func (w *Writer) Claim(ctx context.Context, index string) error {
	return w.repository.putClaim(ctx, index, w.claim())
}

// ClaimCopy is Claim for a copy of the index of an earlier backup.
func (r *Repository) ClaimCopy(ctx context.Context, index, original string) error {
	packs, err := r.claimedBy(ctx, original)
	if err != nil {
		return err
	}
	return r.putClaim(ctx, index, packs)
}

// putClaim writes a claim, and then checks that no Sweep which could have missed it will delete one of its packs.
func (r *Repository) putClaim(ctx context.Context, index string, packs []claimed) error {
	name := index + "." + randomHex(8) + claimSuffix
	if err := r.Target.Put(ctx, path.Join(r.Root, name), bytes.NewReader(encodeClaim(packs))); err != nil {
		return fmt.Errorf("cannot upload the list of its packs: %w", err)
	}
	if _, err := r.readClaim(ctx, name); err != nil {
		return err
	}
	held, err := r.list(ctx)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(packs, func(p claimed) bool { return !held[p.name].usable(p.size) }) {
		return ErrRetired
	}
	return nil
}
