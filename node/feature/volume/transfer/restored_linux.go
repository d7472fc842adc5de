package transfer

import (
	"archive/tar"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload/tree"
)

const (
	// recordComment starts each PAX comment with a piece of the last delivery's version. Tar programs
	// ignore comments. recordPiece is the size of a piece: package tar reads no header above 1 MiB.
	recordComment = "piccolo-files "
	recordPiece   = 512 << 10
	// stagedRecordSuffix follows the name of a staging directory in that of the file with those pieces.
	stagedRecordSuffix = ".record"
)

// exportRecord writes the start of a tar archive, which lists what was delivered to path. It writes nothing if the path
// has no readable record, because its files must be backed up in any case.
func exportRecord(path string, out io.Writer) error {
	r, known := readRecord(path)
	last, err := (&project{dir: path + recordSuffix}).version(r.Current)
	if readable := known && err == nil; !readable {
		return nil
	}
	return writeRecord(out, last)
}

// WriteDelivered writes a whole archive with no files. With Options.Record and Continue, it makes the staged files
// count as a delivery of the listed ones.
func WriteDelivered(out io.Writer, files tree.Tree) error {
	if err := writeRecord(out, version{Files: files}); err != nil {
		return err
	}
	return tar.NewWriter(out).Close()
}

func writeRecord(out io.Writer, v version) error {
	text, err := json.Marshal(v.listsOnly())
	if err != nil {
		return err
	}
	archive := tar.NewWriter(out)
	for piece := range slices.Chunk(text, recordPiece) {
		err := archive.WriteHeader(&tar.Header{
			Typeflag:   tar.TypeXGlobalHeader,
			PAXRecords: map[string]string{"comment": recordComment + string(piece)},
		})
		if err != nil {
			return err
		}
	}
	return archive.Flush()
}

// collectRecord keeps what exportRecord has put into a header.
func (x *extractor) collectRecord(h *tar.Header) {
	piece, ok := strings.CutPrefix(h.PAXRecords["comment"], recordComment)
	if ok && len(x.record) < MaxListing {
		x.record = append(x.record, piece...)
	}
}

// commitRestored is commit for the restore of a project path. pinned leads to the job's place.
func (j job) commitRestored(ctx context.Context, pinned, staging string) (kept string, err error) {
	p, unlock, err := lockProject(ctx, j.Place.Path, Delivery{ID: j.Options.Delivery})
	if err != nil {
		return "", err
	}
	defer unlock()
	// Only a backup has a record. It is read first, because the caller discards it if the commit is interrupted.
	text, _ := os.ReadFile(staging + stagedRecordSuffix)
	if kept, err = commit(pinned, staging, j.Options); err != nil {
		return "", err
	}
	defer os.Remove(staging + stagedRecordSuffix)
	var archived version
	if json.Unmarshal(text, &archived) != nil || len(archived.Files) == 0 {
		return kept, p.keepRestored()
	}
	return kept, p.adoptRestored(archived)
}

// keepRestored is adoptRestored for the files that the record beside the path lists.
func (p *project) keepRestored() error {
	if !p.known || p.Current == p.ID {
		return nil
	}
	last, err := p.version(p.Current)
	if err != nil {
		return err
	}
	return p.adoptRestored(last)
}

// adoptRestored makes restored files count as the app's delivery, so that nothing is delivered when its services start.
// It discards the prepared deliveries, whose consent was given for other files.
func (p *project) adoptRestored(restored version) error {
	for _, id := range slices.Clone(p.Versions) {
		v, _ := p.version(id) // an unreadable version is discarded too
		if v.Delivered || id == p.Current {
			continue
		}
		p.Versions = slices.DeleteFunc(p.Versions, func(other string) bool { return other == id })
		for _, name := range []string{filepath.Join(p.dir, "version-"+id), p.incoming(id)} {
			if err := os.RemoveAll(name); err != nil {
				return err
			}
		}
	}
	restored.Restored = p.ID != "" && restored.Files.Digest() != tree.DigestOf(p.ID)
	return p.adopt(p.ID, restored)
}
