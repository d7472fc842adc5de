package packs

import (
	"archive/tar"
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/node/feature/volume/capture"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
)

// A restore downloads the chunks of a window of files together, so that it visits each pack once per window. These are
// the limits of a window, in bytes of frames and in steps.
const windowBytes, windowSteps = 4 << 20, 4096

// ErrFileDamaged is an ErrDamaged that affects the content of some files, and not the others.
var ErrFileDamaged error = &damage{ErrDamaged}

// step is the header of a file, or one of the chunks that follow it.
type step struct {
	header *tar.Header
	sparse bool
	chunks []chunk

	chunk chunk
	// frame has the frames of the chunk. It is nil if they could not be read from the place that the index names.
	frame []byte
}

// WriteTar writes an uncompressed tar archive of a path in the volume, preceded by the directories above it. It downloads
// only the chunks of those files, and writes none that it has not verified. After an error, the archive has no end marker.
func (x *Index) WriteTar(ctx context.Context, out io.Writer, path string) error {
	top, err := cleanName(path)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriterSize(out, 64<<10)
	if top == "." {
		if err := x.writeComments(buffered); err != nil {
			return err
		}
	}
	archive := tarstream.NewWriter(buffered)
	err = x.eachContent(ctx, top, func(f *fileContent) error {
		if f.sparse {
			return archive.AddSparse(f.header, f.extentsOf(f.step), f)
		}
		return archive.Add(f.header, f)
	})
	if err != nil {
		return err
	}
	if err := archive.Close(); err != nil {
		return err
	}
	return buffered.Flush()
}

// DropDamaged reads the contents of all files to progress. It removes those that it cannot read from the Index, and
// returns their paths in order. It must not run concurrently with another method.
func (x *Index) DropDamaged(ctx context.Context, progress io.Writer) (paths []string, _ error) {
	dropped := map[string]bool{}
	buffer := make([]byte, 64<<10)
	err := x.eachContent(ctx, ".", func(f *fileContent) error {
		_, err := io.CopyBuffer(progress, f, buffer)
		isDamaged := errors.Is(err, ErrFileDamaged)
		linksToDamaged := f.header.Typeflag == tar.TypeLink && dropped[f.header.Linkname]
		if !isDamaged && !linksToDamaged {
			return err
		}
		name := strings.Clone(f.header.Name)
		dropped[name] = true
		paths = append(paths, strings.TrimPrefix(name, "./"))
		return f.skipRest()
	})
	x.dropped = dropped
	return paths, err
}

// eachContent calls visit for the files at top and the directories above it. visit must read or skip all content.
func (x *Index) eachContent(ctx context.Context, top string, visit func(*fileContent) error) error {
	decoder, err := newDecoder(nil)
	if err != nil {
		return err
	}
	defer decoder.Close()

	// The channel has no buffer, so a window has been used up when the next one is received. See fetcher.fill.
	windows := make(chan []step)
	running, ctx := errgroup.WithContext(ctx)
	running.Go(func() error {
		err := x.download(ctx, top, windows)
		if err == nil { // after an error, the context ends instead
			close(windows)
		}
		return err
	})
	running.Go(func() error {
		a := &assembler{Index: x, ctx: ctx, windows: windows, decoder: decoder, identify: x.key.identifier()}
		a.spare = x.newFetcher(ctx)
		a.reported = map[packName]bool{}
		defer a.close()
		return a.visitAll(visit)
	})
	return running.Wait()
}

func (x *Index) writeComments(out io.Writer) error {
	archive := tar.NewWriter(out)
	for _, text := range x.comments {
		h := &tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"comment": text}}
		if err := archive.WriteHeader(h); err != nil {
			return err
		}
	}
	return archive.Flush()
}

// download sends the steps for a path in windows.
func (x *Index) download(ctx context.Context, path string, windows chan<- []step) error {
	f := x.newFetcher(ctx)
	var window []step
	var size int
	flush := func() error {
		if err := f.fill(window); err != nil {
			return err
		}
		select {
		case windows <- window:
			window = nil
			size = 0
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	add := func(s step) error {
		window = append(window, s)
		if size += int(s.chunk.length); size < windowBytes && len(window) < windowSteps {
			return nil
		}
		return flush()
	}

	err := x.walk(path, true, func(e entry) error {
		if x.dropped[e.name] {
			return nil
		}
		s, err := x.stepOf(e)
		if err != nil {
			return fmt.Errorf("cannot read the index: %.200q: %w", e.name, err)
		}
		if err := add(s); err != nil {
			return err
		}
		for _, c := range s.chunks {
			if c.isZeros() {
				continue
			}
			if err := add(step{chunk: c}); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	return flush()
}

// stepOf returns the step that begins a file.
func (x *Index) stepOf(e entry) (s step, err error) {
	s.sparse = e.kind == kindSparse
	if s.header, err = e.header(); err != nil {
		return s, err
	}
	if s.chunks, err = e.chunks(); err != nil {
		return s, err
	}
	inUnknownPack := func(c chunk) bool { return !c.isZeros() && x.packs[c.pack].name == "" }
	wanted := (s.header.Size + x.chunkSize - 1) / x.chunkSize
	if int64(len(s.chunks)) != wanted || slices.ContainsFunc(s.chunks, inUnknownPack) {
		return s, errors.New("its chunks are invalid")
	}
	return s, nil
}

// assembler turns steps into files.
type assembler struct {
	*Index
	ctx     context.Context
	windows <-chan []step
	window  []step

	decoder  *zstd.Decoder
	identify func([]byte) chunkID
	buffer   []byte
	// spare reads the chunks that a window lacks. copies has the tables of all packs, once one was needed.
	spare  *fetcher
	copies *catalog
	// reported has the packs that were found damaged.
	reported map[packName]bool
}

func (a *assembler) close() {
	if a.copies != nil {
		a.copies.close()
	}
}

// next returns the next step, or io.EOF.
func (a *assembler) next() (step, error) {
	for len(a.window) == 0 {
		var more bool
		select {
		case a.window, more = <-a.windows:
		case <-a.ctx.Done():
			return step{}, context.Cause(a.ctx)
		}
		if !more {
			return step{}, io.EOF
		}
	}
	s := a.window[0]
	a.window = a.window[1:]
	return s, nil
}

func (a *assembler) visitAll(visit func(*fileContent) error) error {
	for {
		s, err := a.next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := visit(&fileContent{assembler: a, step: s, left: s.header.Size}); err != nil {
			return err
		}
	}
}

// extentsOf returns the parts of a sparse file that are stored. The extractor finds the smaller holes within them.
func (a *assembler) extentsOf(s step) (extents []capture.Extent) {
	for i, c := range s.chunks {
		offset := int64(i) * a.chunkSize
		length := min(a.chunkSize, s.header.Size-offset)
		switch {
		case c.isZeros():
		case i > 0 && !s.chunks[i-1].isZeros():
			extents[len(extents)-1].Length += length
		default:
			extents = append(extents, capture.Extent{Offset: offset, Length: length})
		}
	}
	return extents
}

// fileContent reads the content of a file. It skips the chunks of zeros if the file is sparse.
type fileContent struct {
	*assembler
	step
	// data is the rest of the current chunk, and left the size of those after it.
	data []byte
	left int64
}

func (f *fileContent) Read(b []byte) (int, error) {
	for len(f.data) == 0 {
		if len(f.chunks) == 0 {
			return 0, io.EOF
		}
		if err := f.advance(); err != nil {
			return 0, err
		}
	}
	n := copy(b, f.data)
	f.data = f.data[n:]
	return n, nil
}

// skipRest passes over the steps of the remaining chunks.
func (f *fileContent) skipRest() error {
	for _, c := range f.chunks {
		if c.isZeros() {
			continue
		}
		if _, err := f.next(); err != nil {
			return err
		}
	}
	return nil
}

func (f *fileContent) advance() error {
	isZeros := f.chunks[0].isZeros()
	size := int(min(f.left, f.chunkSize))
	f.chunks = f.chunks[1:]
	f.left -= int64(size)
	if isZeros && f.sparse {
		return nil
	} else if isZeros {
		f.buffer = slices.Grow(f.buffer[:0], size)
		f.data = f.buffer[:size]
		clear(f.data)
		return nil
	}

	s, err := f.next()
	if err != nil {
		return err
	}
	var intact bool
	if f.data, intact = f.decode(s.frame, s.chunk.id, size); !intact {
		f.data, err = f.salvage(s.chunk, size, f.header.Name)
	}
	return err
}

// decode returns the content in a frame, if that has the given ID. The result is valid until the next call.
func (a *assembler) decode(frame []byte, id chunkID, size int) (data []byte, intact bool) {
	entry, err := a.decoder.DecodeAll(frame, slices.Grow(a.buffer[:0], size+2*tarstream.Block))
	if err != nil || len(entry) < tarstream.Block+size {
		return nil, false
	}
	a.buffer = entry
	data = entry[tarstream.Block:][:size]
	return data, a.identify(data) == id
}

// salvage returns the content of a chunk that its window lacks. A later backup may have stored it again. It may also be
// intact itself, and only lie near the damage.
func (a *assembler) salvage(c chunk, size int, file string) ([]byte, error) {
	if err := a.loadCopies(); err != nil {
		return nil, err
	}
	var cause error
	try := func(p packInfo, c chunk) (data []byte, intact bool) {
		steps := []*step{{chunk: c}}
		if cause = a.spare.read(p, steps); cause != nil {
			return nil, false
		}
		cause = &damage{errors.New("its content differs from what was stored")}
		return a.decode(steps[0].frame, c.id, size)
	}

	own := a.packs[c.pack]
	copies, _, err := a.copies.find(c.id)
	if err != nil {
		return nil, err
	}
	for _, other := range copies {
		p := a.copies.packs[other.pack].packInfo
		if p.name == own.name {
			continue
		}
		if data, intact := try(p, other); intact {
			return data, nil
		} else if !errors.Is(cause, ErrDamaged) {
			return nil, cause
		}
	}
	if data, intact := try(own, c); intact {
		return data, nil
	} else if !errors.Is(cause, ErrDamaged) {
		return nil, cause
	}
	if !a.reported[own.name] {
		a.reported[own.name] = true
		_ = a.repository.reportDamage(a.ctx, own.name) // the target may be read-only, and Scrub finds it too
	}
	return nil, fmt.Errorf("%w: %.200q is in pack %s, which is missing or damaged: %w",
		ErrFileDamaged, file, a.repository.packPath(own.name), cause)
}

func (a *assembler) loadCopies() error {
	if a.copies != nil {
		return nil
	}
	held, err := a.repository.list(a.ctx)
	if err != nil {
		return err
	}
	var names []packName
	for name, h := range held {
		if h.tableSize > 0 {
			names = append(names, name)
		}
	}
	a.copies, err = a.repository.loadCatalog(a.ctx, a.key, names, held)
	return err
}
