package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// entryID identifies a Raft log entry.
type entryID struct{ index, term uint64 }

// logState describes a Raft log directory, as read by readLog.
type logState struct {
	node     uint64 // ID of the member that wrote the log
	commit   uint64 // latest entry known to be committed
	entries  []entryID
	snapshot entryID // latest snapshot; the database holds all earlier entries
	end      logEnd

	// If later is not nil, it collects the entries with an index greater than after.
	after uint64
	later map[uint64]*raftpb.Entry

	snapshots []entryID
	chain     uint32 // running checksum over all records so far
}

// last returns the latest entry.
func (s *logState) last() entryID {
	if n := len(s.entries); n > 0 && s.entries[n-1].index > s.snapshot.index {
		return s.entries[n-1]
	}
	return s.snapshot
}

// termOf returns the term of entry i, or 0 if it is not in the log.
func (s *logState) termOf(i uint64) uint64 {
	if at, ok := s.find(i); ok {
		return s.entries[at].term
	}
	return 0
}

func (s *logState) find(i uint64) (at int, ok bool) {
	return slices.BinarySearchFunc(s.entries, i, func(e entryID, i uint64) int { return cmp.Compare(e.index, i) })
}

// readLog reads all log records in dir with etcd's decoder. etcd itself treats most damage as fatal and truncates the
// log at other damage. checkTail determines whether the unreadable part was ever acknowledged.
func readLog(dir string) (*logState, error) { return readLogInto(dir, &logState{}) }

// readLogAfter is like readLog but also keeps the contents of the entries after entry.
func readLogAfter(dir string, entry uint64) (*logState, error) {
	return readLogInto(dir, &logState{after: entry, later: map[uint64]*raftpb.Entry{}})
}

// readLogInto returns the state read up to the damage along with the error.
func readLogInto(dir string, s *logState) (read *logState, err error) {
	defer func() {
		if p := recover(); p != nil { // etcd's unmarshaling panics on bad data
			read = s
			err = fmt.Errorf("%v", p)
		}
	}()
	files, err := segments(dir)
	if err != nil {
		return nil, err
	}
	for i, path := range files {
		if err := s.readFile(path, i == 0, i == len(files)-1); err != nil {
			return s, fmt.Errorf("%s: %w", filepath.Base(path), err)
		}
	}
	return s, s.verify()
}

// segments returns the log files, oldest first.
func segments(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, errors.New("no log files found")
	}
	slices.Sort(files)
	var first, seq, index uint64
	for i, path := range files {
		if _, err := fmt.Sscanf(filepath.Base(path), "%016x-%016x.wal", &seq, &index); err != nil {
			return nil, fmt.Errorf("%s: invalid log file name: %w", filepath.Base(path), err)
		}
		if i == 0 {
			first = seq
		} else if seq != first+uint64(i) {
			return nil, fmt.Errorf("the file before %s is missing", filepath.Base(path))
		}
	}
	return files, nil
}

func (s *logState) readFile(path string, first, last bool) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	d := wal.NewDecoder(fileutil.NewFileReader(f))
	records := 0
	var rec walpb.Record
	for err = d.Decode(&rec); err == nil; err = d.Decode(&rec) {
		records++
		if rec.GetType() == wal.CrcType {
			// The first record of a file repeats the final checksum of the previous file.
			if known := !first || records > 1; known && rec.GetCrc() != s.chain {
				return fmt.Errorf("record %d: checksum chain is broken", records)
			}
			d.UpdateCRC(rec.GetCrc())
		} else if records == 1 {
			return errors.New("header is missing")
		}
		s.chain = d.LastCRC()
		if err := s.addRecord(&rec); err != nil {
			return err
		}
	}
	s.end = logEnd{path: path, offset: d.LastOffset(), size: info.Size()}
	switch {
	case records == 0:
		return errors.New("header is missing")
	case !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF):
		return err
	case !last && s.end.offset != s.end.size:
		return fmt.Errorf("unreadable from byte %d of %d, but a newer file exists", s.end.offset, s.end.size)
	case !last:
		return nil
	}
	return s.checkTail(f)
}

func (s *logState) addRecord(rec *walpb.Record) error {
	switch rec.GetType() {
	case wal.MetadataType:
		var m etcdserverpb.Metadata
		if err := proto.Unmarshal(rec.Data, &m); err != nil {
			return err
		}
		if s.node != 0 && s.node != m.GetNodeID() {
			return wal.ErrMetadataConflict
		}
		s.node = m.GetNodeID()
	case wal.EntryType:
		e := wal.MustUnmarshalEntry(rec.Data)
		// A new leader overwrites uncommitted entries.
		at, _ := s.find(e.GetIndex())
		s.entries = append(s.entries[:at], entryID{index: e.GetIndex(), term: e.GetTerm()})
		if s.later != nil && e.GetIndex() > s.after {
			s.later[e.GetIndex()] = e
		}
	case wal.StateType:
		s.commit = wal.MustUnmarshalState(rec.Data).GetCommit()
	case wal.SnapshotType:
		var snap walpb.Snapshot
		if err := proto.Unmarshal(rec.Data, &snap); err != nil {
			return err
		}
		s.snapshots = append(s.snapshots, entryID{index: snap.GetIndex(), term: snap.GetTerm()})
	case wal.CrcType:
	default:
		return fmt.Errorf("unknown record type %d", rec.GetType())
	}
	return nil
}

// verify checks that the log has a starting snapshot and no missing entries.
func (s *logState) verify() error {
	found := false
	for _, snap := range s.snapshots {
		if snap.index <= s.commit || snap.index == 0 {
			s.snapshot = snap
			found = true
		}
	}
	if !found {
		return errors.New("snapshot record is missing")
	}
	next := s.snapshot.index + 1
	for _, e := range s.entries {
		if e.index <= s.snapshot.index {
			continue
		}
		if e.index != next {
			return fmt.Errorf("entry %d is missing", next)
		}
		next++
	}
	if s.commit >= next {
		return fmt.Errorf("ends at entry %d, but entry %d was committed", next-1, s.commit)
	}
	return nil
}

// After a power loss, the newest log file holds everything up to the last sync and an arbitrary subset of the sectors
// written after it. etcd correctly truncates such a torn tail, but it also truncates at corruption that looks similar,
// which loses acknowledged writes. The two cases can be distinguished:
//
//  - A 512-byte sector is written atomically and the file is preallocated with zeros, so a torn record contains a
//    zeroed sector. etcd checks this, but it trusts a corrupt length that happens to span zeros.
//  - etcd syncs after each group of entries, before it writes the next. A valid record from a later group than
//    the unreadable one therefore proves corruption. Each checksum covers all earlier records, so two adjacent
//    records with matching checksums are not a coincidence.
//
// Whole records missing from the very end cannot be detected here. Only the database, which lags by at most
// batchInterval, can show that they were acknowledged.

// logEnd describes where the readable part of the newest log file ends.
type logEnd struct {
	path   string
	offset int64 // first byte after the last record
	size   int64 // file size
	torn   int64 // number of unsynced bytes after offset, to be zeroed before etcd starts
	// promised is the highest commit index in the torn bytes. A single voter commits an entry only after syncing it.
	promised uint64
}

// sectorBytes is the size of an atomic disk write.
const sectorBytes = 512

// maxRecordBytes is an upper bound on the size of a record.
const maxRecordBytes = 2 * (MaxTxnBytes + MaxTxnBytes/2)

// checkTail checks whether the data after the last readable record is a torn write or corruption.
func (s *logState) checkTail(f *os.File) error {
	end := &s.end
	rest, err := readRest(f, end.offset)
	if err != nil {
		return err
	}
	broken := func(why string) error {
		return fmt.Errorf("the record at byte %d, after entry %d, is damaged: %s", end.offset, s.lastRead(), why)
	}
	switch {
	case end.offset%8 != 0:
		return broken("offset is not a multiple of 8")
	case len(rest) == 0:
		return nil
	}
	left := end.size - end.offset
	switch claim := claimed(rest); {
	case claim > left && claim > maxRecordBytes:
		return broken("length is too large")
	case (claim > left || left < 8) && s.wasCut():
		return broken(fmt.Sprintf("the file was truncated at byte %d", end.size))
	}
	if intactWithoutLength(rest, s.chain) {
		return broken("length field is corrupt")
	}
	if s.writtenLater(rest) {
		return broken("later records show that it was synced")
	}
	end.torn = int64(len(rest))
	return nil
}

// wasCut reports whether the file is shorter than a full segment and etcd did not truncate it. logState.repair ensures
// that a member never writes to a short file.
func (s *logState) wasCut() bool {
	_, err := os.Stat(s.end.path + ".broken")
	return s.end.size < walSegmentBytes && errors.Is(err, fs.ErrNotExist)
}

// lastRead returns the highest index that was read or is covered by a snapshot.
func (s *logState) lastRead() (index uint64) {
	if n := len(s.entries); n > 0 {
		index = s.entries[n-1].index
	}
	for _, snap := range s.snapshots {
		index = max(index, snap.index)
	}
	return index
}

// readRest reads from offset to the end of the data. It keeps one sector of the trailing zeros, because a record may
// end in zeros.
func readRest(f *os.File, offset int64) ([]byte, error) {
	used := offset
	block := make([]byte, 64<<10)
	zeroes := make([]byte, 64<<10)
	for at := offset; ; {
		n, err := f.ReadAt(block, at)
		if !bytes.Equal(block[:n], zeroes[:n]) { // much faster than trimming, and most blocks are empty
			used = at + int64(len(bytes.TrimRight(block[:n], "\x00")))
		}
		at += int64(n)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	if used == offset {
		return nil, nil
	}
	return io.ReadAll(io.NewSectionReader(f, offset, used-offset+sectorBytes))
}

// claimed returns the length, including the header, that the first frame in b declares.
func claimed(b []byte) int64 {
	if len(b) < 8 {
		return 0
	}
	head := binary.LittleEndian.Uint64(b)
	n := int64(head &^ (0xff << 56))
	if head>>63 != 0 {
		n += int64(head >> 56 & 7)
	}
	return 8 + n
}

// intactWithoutLength reports whether the first record in b is intact except for its length. A zero length does not
// count, because it may be an unwritten sector.
func intactWithoutLength(b []byte, chain uint32) bool {
	if len(b) < 8 || binary.LittleEndian.Uint64(b) == 0 {
		return false
	}
	rec, ok := parseRecord(b[8:])
	return ok && rec.follows(chain)
}

// record is a log record parsed without the records before it.
type record struct {
	kind  int64
	crc   uint32
	data  []byte
	bytes int // without padding
}

// follows reports whether r's checksum continues from chain.
func (r record) follows(chain uint32) bool {
	if r.kind == wal.CrcType {
		return r.crc == chain
	}
	return r.crc == crc32.Update(chain, castagnoli, r.data)
}

// castagnoli is the CRC table that etcd's log uses.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// parseRecord parses a walpb.Record of unknown length. It relies on etcd writing the fields in order.
func parseRecord(b []byte) (r record, ok bool) {
	kind, n := protowire.ConsumeVarint(skipTag(b, 1, protowire.VarintType))
	if n < 0 || kind < uint64(wal.MetadataType) || kind > uint64(wal.SnapshotType) {
		return r, false
	}
	at := 1 + n
	crc, n := protowire.ConsumeVarint(skipTag(b[at:], 2, protowire.VarintType))
	if n < 0 || crc > 1<<32-1 {
		return r, false
	}
	at += 1 + n
	r = record{kind: int64(kind), crc: uint32(crc), bytes: at}
	if r.data, n = protowire.ConsumeBytes(skipTag(b[at:], 3, protowire.BytesType)); n >= 0 {
		r.bytes += 1 + n
	}
	return r, n >= 0 || r.kind == wal.CrcType
}

// skipTag returns the bytes after the given field's tag, or nil if b does not start with that tag.
func skipTag(b []byte, field protowire.Number, kind protowire.Type) []byte {
	if tag := protowire.EncodeTag(field, kind); len(b) > 0 && uint64(b[0]) == tag {
		return b[1:]
	}
	return nil
}

// parseFrame returns the record at the start of b and its length in the file.
func parseFrame(b []byte) (r record, n int, ok bool) {
	claim := claimed(b)
	if claim < 8+4 || claim > int64(len(b)) {
		return r, 0, false
	}
	r, ok = parseRecord(b[8:])
	return r, int(claim), ok && (8+r.bytes+7)&^7 == int(claim)
}

// writtenLater reports whether rest contains records written after its first record was synced. It also updates
// end.promised.
func (s *logState) writtenLater(rest []byte) bool {
	for at := 8; at+8 <= len(rest); at += 8 {
		first, n, ok := parseFrame(rest[at:])
		if !ok {
			continue
		}
		var chain []record // records whose checksums continue from their predecessors
		next := at + n
		for before := first; next < len(rest); {
			r, n, ok := parseFrame(rest[next:])
			if !ok || !r.follows(before.crc) {
				break
			}
			chain = append(chain, r)
			before = r
			next += n
		}
		if s.provesSync(chain) {
			return true
		}
		if len(chain) > 0 {
			at = next - 8
		}
	}
	return false
}

// provesSync reports whether a sync must have happened within chain. Between two syncs, etcd writes any number of hard
// states, then entries, then one hard state. So a sync happened if any record follows a hard state that either comes
// after an entry or commits an unread entry (which must have preceded it).
func (s *logState) provesSync(chain []record) bool {
	entry := false
	for i, r := range chain {
		more := i < len(chain)-1
		switch r.kind {
		case wal.EntryType:
			entry = true
		case wal.StateType:
			commit := commitOf(r.data)
			if more && (entry || commit > s.lastRead()) {
				return true
			}
			s.end.promised = max(s.end.promised, commit)
		default: // snapshots and file headers are synced immediately
			if more {
				return true
			}
		}
	}
	return false
}

// commitOf returns the commit index of an encoded hard state.
func commitOf(data []byte) uint64 {
	var state raftpb.HardState
	if proto.Unmarshal(data, &state) != nil {
		return 0
	}
	return state.GetCommit()
}

// repair zeroes the torn tail and extends the file to a full segment. etcd's own repair first copies the file,
// for which there may be no space, and then truncates it. Records appended to a truncated file can be torn in other
// ways.
func (s *logState) repair() error {
	end := s.end
	if end.torn == 0 && end.size >= walSegmentBytes {
		return nil
	}
	f, err := os.OpenFile(end.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if end.torn > 0 {
		if _, err := f.WriteAt(make([]byte, end.torn), end.offset); err != nil {
			return err
		}
	}
	if end.size < walSegmentBytes {
		if err := fileutil.Preallocate(f, walSegmentBytes, true); err != nil {
			return fmt.Errorf("extend %s to %d KiB: %w", end.path, walSegmentBytes>>10, err)
		}
	}
	return f.Sync()
}
