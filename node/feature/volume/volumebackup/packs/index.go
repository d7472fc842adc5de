package packs

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"strings"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/topology/lean"
)

// ErrNotInBackup means that a backup has no file with some path.
var ErrNotInBackup = errors.New("the backup has no such file or directory")

// Index reads one backup. It keeps the index compressed, and in addition only the files that changed during the backup.
// It is safe for concurrent use.
type Index struct {
	repository *Repository
	recovery   clusterbackup.Key
	compressed []byte

	key       secret
	chunkSize int64
	packs     map[uint32]packInfo
	// comments has the global headers, which hold the record of deliveries.
	comments []string

	// A capture first sends the whole tree, and begins again at the root for each round of changes. amendments has the
	// last entry of each name from those rounds, which begin at line firstAmendment. That is 0 if there are none.
	amendments     map[string]entry
	firstAmendment int
	hasLinks       bool
	// dropped has the names that DropDamaged has removed.
	dropped map[string]bool
}

// Open returns the backup with the given decrypted index, which the caller must have authenticated. The index then
// vouches for every chunk.
func (r *Repository) Open(index []byte, key clusterbackup.Key) (*Index, error) {
	x := &Index{
		repository: r,
		recovery:   key,
		compressed: index,
		packs:      map[uint32]packInfo{},
		amendments: map[string]entry{},
	}
	if err := x.survey(); err != nil {
		return nil, fmt.Errorf("cannot read the index: %w", err)
	}
	return x, nil
}

// eachLine calls visit for every line.
func (x *Index) eachLine(visit func(entry) error) error {
	plain, err := newDecoder(bytes.NewReader(x.compressed))
	if err != nil {
		return err
	}
	defer plain.Close()
	archive := tarstream.NewReader(plain)
	lines := bufio.NewReaderSize(archive, 64<<10)
	for number := 1; ; {
		line, err := lines.ReadString('\n')
		if errors.Is(err, io.EOF) && line == "" { // a piece has only whole lines
			if _, err = archive.Next(); errors.Is(err, io.EOF) {
				return nil
			} else if err == nil {
				continue
			}
		}
		if err != nil {
			return err
		}
		e, err := parseEntry(strings.TrimSuffix(line, "\n"), number)
		if err != nil {
			return err
		}
		if err := visit(e); err != nil {
			return err
		}
		number++
	}
}

// isAboutFile is false for the lines that describe the backup as a whole.
func (e entry) isAboutFile() bool {
	return e.kind != kindVersion && e.kind != kindPack && e.kind != kindComment
}

// survey reads all but the first round of entries.
func (x *Index) survey() error {
	var root string
	var p fieldParser
	err := x.eachLine(func(e entry) (err error) {
		switch e.kind {
		case kindVersion:
			if e.name != indexVersion {
				return fmt.Errorf("it has version %.20q, which requires a later release of Piccolo", e.name)
			}
			x.chunkSize = p.number(e.size, 10)
			x.key, err = hex.DecodeString(e.data)
		case kindPack:
			x.packs[uint32(p.number(e.data, 10))] = packInfo{name: packName(e.name), size: p.number(e.size, 10)}
		case kindComment:
			x.comments = append(x.comments, p.text(e.data))
		case kindHardLink:
			x.hasLinks = true
		}
		if !e.isAboutFile() {
			return err
		}

		if root == "" {
			root = e.name
		} else if e.name == root && x.firstAmendment == 0 {
			x.firstAmendment = e.number
		}
		if x.firstAmendment > 0 {
			x.amendments[e.name] = e
		}
		return nil
	})
	if err == nil && (x.chunkSize <= 0 || x.chunkSize > maxChunk) {
		return errors.New("it has no valid version")
	}
	return cmp.Or(err, p.err)
}

// compareNames orders names as a capture visits them: a directory comes directly before its contents.
func compareNames(a, b string) int {
	return strings.Compare(strings.ReplaceAll(a, "/", "\x00"), strings.ReplaceAll(b, "/", "\x00"))
}

// eachFile calls visit with the last entry of every name that exists in the end.
func (x *Index) eachFile(visit func(entry) error) error {
	pending := lean.SortedFunc(maps.Values(x.amendments), func(a, b entry) int { return compareNames(a.name, b.name) })
	// visitPending visits the amendments that come before a name, or all of them for "".
	visitPending := func(before string) error {
		for len(pending) > 0 && (before == "" || compareNames(pending[0].name, before) < 0) {
			e := pending[0]
			pending = pending[1:]
			if e.kind == kindDeleted {
				continue
			}
			if err := visit(e); err != nil {
				return err
			}
		}
		return nil
	}
	err := x.eachLine(func(e entry) error {
		if _, amended := x.amendments[e.name]; amended || !e.isAboutFile() {
			return nil
		}
		if err := visitPending(e.name); err != nil {
			return err
		}
		return visit(e)
	})
	if err != nil {
		return err
	}
	return visitPending("")
}

// isWithin reports whether name is dir or lies below it.
func isWithin(name, dir string) bool {
	rest, found := strings.CutPrefix(name, dir)
	return found && (rest == "" || rest[0] == '/')
}

// walk calls visit for path and everything below it, and with parents also for the directories above it. The first name
// of a file that it visits has the content, and the others are links to that name.
func (x *Index) walk(path string, parents bool, visit func(entry) error) error {
	top, err := cleanName(path)
	if err != nil {
		return err
	}
	links, err := x.traceLinks(top)
	if err != nil {
		return fmt.Errorf("cannot read the index: %w", err)
	}
	var above []entry
	found := false
	err = x.eachFile(func(e entry) error {
		if !isWithin(e.name, top) {
			if parents && isWithin(top, e.name) {
				above = append(above, e)
			}
			return nil
		}
		found = true
		for _, parent := range above { // only now, so that nothing is visited for a path that does not exist
			if err := visit(parent); err != nil {
				return err
			}
		}
		above = nil
		return visit(links.resolve(e))
	})
	if err == nil && !found {
		return ErrNotInBackup
	}
	return err
}

// Walk calls visit for a path in the volume and everything below it, each directory directly before its contents. It
// reads no pack. The error is ErrOutside or ErrNotInBackup for a bad path.
func (x *Index) Walk(path string, visit func(*tar.Header) error) error {
	return x.walk(path, false, func(e entry) error {
		h, err := e.header()
		if err != nil {
			return err
		}
		return visit(h)
	})
}
