package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/scripts/lab"
)

// The checks in this file read the boards' files directly, so they neither trust Piccolo's checksums nor trigger a repair.

const (
	blockSize = chain.BlockSize
	// offsetBits is the part of a chain.Position that is the offset in a segment.
	offsetBits = 24
)

var errNoChain = errors.New("the log has no growing chain")

// blocks holds the checksum of each block of an image.
type blocks []uint32

func zeroSum() uint32 { return crc32.ChecksumIEEE(make([]byte, blockSize)) }

func (b blocks) WriteAt(p []byte, offset int64) (int, error) {
	for block := range slices.Chunk(p, blockSize) {
		b[offset/blockSize] = crc32.ChecksumIEEE(block)
		offset += blockSize
	}
	return len(p), nil
}

// diskDir returns the directory of the only disk on a running board.
func (b *board) diskDir() (string, error) {
	init, err := b.Init()
	if err != nil {
		return "", err
	}
	images, _ := filepath.Glob(fmt.Sprintf("/proc/%d/root/var/lib/piccolo/disks/*/image", init)) // the pattern is valid
	if len(images) != 1 {
		return "", fmt.Errorf("%s has %d images", b.Name, len(images))
	}
	return filepath.Dir(images[0]), nil
}

// withImage opens an image and provides an aligned buffer. It bypasses the page cache, as the writer does.
func withImage(dir string, use func(f *os.File, buf []byte) error) error {
	f, err := os.OpenFile(filepath.Join(dir, "image"), os.O_RDWR|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	buf, err := unix.Mmap(-1, 0, 1<<20, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return err
	}
	return errors.Join(use(f, buf), unix.Munmap(buf))
}

func readImage(dir string) (blocks, error) {
	image := make(blocks, imageSize/blockSize)
	return image, withImage(dir, func(f *os.File, buf []byte) error {
		n, err := io.CopyBuffer(io.NewOffsetWriter(image, 0), io.LimitReader(f, imageSize), buf)
		if err == nil && n != imageSize {
			err = fmt.Errorf("the image has only %d bytes", n)
		}
		return err
	})
}

// extent is a file from an offset to its end.
type extent struct {
	path string
	from int64
}

// size returns the size of the file without the filler that may end a segment, give or take a frame's last bytes.
func (e extent) size() (int64, error) {
	if filepath.Ext(e.path) != ".segment" {
		info, err := os.Stat(e.path)
		if err != nil {
			return 0, err
		}
		return info.Size(), nil
	}
	data, err := os.ReadFile(e.path)
	for len(data) > 0 && data[len(data)-1] == chain.Filler {
		data = data[:len(data)-1]
	}
	return int64(len(data)), err
}

// lastFrames returns the frames of the last segment. Only filler may follow them.
func lastFrames(segment io.Reader) (io.Reader, error) {
	data, err := io.ReadAll(segment)
	if err != nil {
		return nil, err
	}
	length, _, _ := chain.Seek(bytes.NewReader(data), chain.Forever)
	if rest := data[length:]; bytes.Count(rest, []byte{chain.Filler}) == len(rest) {
		data = data[:length]
	}
	return bytes.NewReader(data), nil
}

// growingChain returns the base and the segments of the chain that receives new frames.
func growingChain(dir string) ([]extent, error) {
	var index chain.History
	text, err := os.ReadFile(filepath.Join(dir, "log", "index.json"))
	if err == nil {
		err = json.Unmarshal(text, &index)
	}
	if err != nil {
		return nil, fmt.Errorf("read the index: %w", err)
	}
	c, ok := index.Growing()
	if !ok {
		return nil, errNoChain
	}
	first := filepath.Join(dir, "log", fmt.Sprintf("%010d.segment", c.From>>offsetBits))
	files := []extent{{filepath.Join(dir, "log", c.ID+".base"), 0}, {first, int64(c.From % (1 << offsetBits))}}
	segments, err := filepath.Glob(filepath.Join(dir, "log", "*.segment"))
	for _, path := range segments {
		if path > first {
			files = append(files, extent{path, 0})
		}
	}
	return files, err
}

// replay returns the image that the growing chain gives.
func replay(dir string) (blocks, error) {
	files, err := growingChain(dir)
	if err != nil {
		return nil, err
	}
	var parts []io.Reader
	for _, e := range files {
		f, err := os.Open(e.path)
		if err != nil {
			return nil, err
		}
		defer f.Close()
		parts = append(parts, io.NewSectionReader(f, e.from, 2*imageSize))
	}
	if parts[len(parts)-1], err = lastFrames(parts[len(parts)-1]); err != nil {
		return nil, err
	}
	image := slices.Repeat(blocks{zeroSum()}, imageSize/blockSize)
	_, err = chain.Replay(io.MultiReader(parts...), image, imageSize)
	return image, err
}

// comparison compares pairs of images that are being written. By pair, it holds the blocks that differed in every attempt.
type comparison map[string][]int

func (c comparison) equal(pair string, a, b blocks) error {
	before, again := c[pair]
	var differ []int
	for i := range a {
		if _, suspect := slices.BinarySearch(before, i); a[i] != b[i] && (suspect || !again) {
			differ = append(differ, i)
		}
	}
	c[pair] = differ
	if len(differ) > 0 {
		return fmt.Errorf("%s differ in %d blocks, first %v", pair, len(differ), differ[:min(len(differ), 8)])
	}
	return nil
}

// compare checks that each current copy equals its writer, and that replaying its chain gives its image. A chain may be
// missing unless needChain is set, because a base that a full disk has interrupted is retried only minutes later.
func (d *database) compare(ctx context.Context, when string, limit time.Duration, needChain bool) error {
	began, seen := time.Now(), comparison{}
	for {
		err := d.compareOnce(ctx, seen, needChain)
		switch {
		case err == nil:
			d.r.note("the images on %v agree after %.1f s", d.holders, time.Since(began).Seconds())
			return nil
		case lab.Sleep(ctx, time.Since(began)/10) != nil:
			return ctx.Err()
		case time.Since(began) > limit:
			d.r.violation("images", "%s: %v", when, err)
			return errStuck
		}
	}
}

func (d *database) compareOnce(ctx context.Context, seen comparison, needChain bool) (err error) {
	if d.holders, err = d.Protected(ctx, databaseLimit); err != nil {
		return err
	}
	var written blocks
	var problems []error
	chains := 0
	for i, name := range d.holders {
		dir, err := d.c.board(name).diskDir()
		if err != nil {
			return err
		}
		image, err := readImage(dir)
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if d.garbled != nil && image[d.garbled.index] == d.garbled.sum {
			return fmt.Errorf("the image on %s has the wrong bytes in block %d", name, d.garbled.index)
		}
		if i == 0 {
			written = image
		} else {
			problems = append(problems, seen.equal("the writer "+d.holders[0]+" and its copy "+name, written, image))
		}
		if replayed, err := replay(dir); err == nil {
			problems = append(problems, seen.equal("the chain and the image on "+name, replayed, image))
			chains++
		} else if !errors.Is(err, errNoChain) || needChain && i > 0 {
			return fmt.Errorf("replay the chain on %s: %w", name, err)
		}
	}
	if err = errors.Join(problems...); err == nil {
		d.copies, d.chains = d.copies+len(d.holders)-1, d.chains+chains
	}
	return err
}
