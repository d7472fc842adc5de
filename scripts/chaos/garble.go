package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"hash/crc32"
	mathrand "math/rand/v2"
	"os"
	"path/filepath"
	"slices"
)

// badBlock is a block of an image that was overwritten, and its new checksum.
type badBlock struct {
	index int
	sum   uint32
}

// garble overwrites one block of a board's "image", "segment", "base" or "index" with random bytes. If the board has no
// such file, as is usual for a writer's log, it takes the image.
func (d *database) garble(b *board, part string, random *mathrand.Rand) error {
	dir, err := b.diskDir()
	if err != nil {
		return err
	}
	var where string
	if files := logFiles(dir, part); len(files) > 0 {
		where, err = garbleFile(files[random.IntN(len(files))], random)
	} else if d.garbled, err = garbleImage(dir, random); err == nil {
		where = fmt.Sprintf("block %d of the image", d.garbled.index)
	}
	d.r.note("wrong bytes on %s: %s", b.Name, where)
	return err
}

// logFiles returns the files of that kind that have data, preferably those of the growing chain.
func logFiles(dir, part string) []extent {
	if part == "index" {
		return []extent{{filepath.Join(dir, "log", "index.json"), 0}}
	}
	files, err := growingChain(dir)
	if err != nil {
		paths, _ := filepath.Glob(filepath.Join(dir, "log", "*")) // the pattern is valid
		for _, path := range paths {
			files = append(files, extent{path, 0})
		}
	}
	return slices.DeleteFunc(files, func(e extent) bool {
		size, err := e.size()
		return err != nil || size <= e.from || filepath.Ext(e.path) != "."+part
	})
}

func garbleFile(e extent, random *mathrand.Rand) (where string, err error) {
	f, err := os.OpenFile(e.path, os.O_WRONLY|os.O_SYNC, 0)
	if err != nil {
		return "", err
	}
	defer f.Close()
	size, err := e.size()
	if err != nil {
		return "", err
	}
	block := (e.from + random.Int64N(max(size-e.from, 1))) / blockSize
	garbage := make([]byte, min(blockSize, size-block*blockSize))
	_, _ = rand.Read(garbage) // never fails
	_, err = f.WriteAt(garbage, block*blockSize)
	return fmt.Sprintf("block %d of %s, which has %d bytes", block, filepath.Base(e.path), size), err
}

// garbleImage overwrites a block that has data. One time in four that is the superblock, which every mount reads.
func garbleImage(dir string, random *mathrand.Rand) (*badBlock, error) {
	image, err := readImage(dir)
	if err != nil {
		return nil, err
	}
	var used []int
	zero := zeroSum()
	for i, sum := range image {
		if sum != zero {
			used = append(used, i)
		}
	}
	if len(used) == 0 {
		return nil, errors.New("the image is empty")
	}
	bad := &badBlock{}
	if random.IntN(4) > 0 {
		bad.index = used[random.IntN(len(used))]
	}
	return bad, withImage(dir, func(f *os.File, buf []byte) error {
		_, _ = rand.Read(buf[:blockSize]) // never fails
		bad.sum = crc32.ChecksumIEEE(buf[:blockSize])
		_, err := f.WriteAt(buf[:blockSize], int64(bad.index)*blockSize)
		return errors.Join(err, f.Sync())
	})
}
