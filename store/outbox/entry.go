package outbox

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"time"
)

// Kind of an Entry.
type Kind string

const (
	// KindEvent: something happened.
	KindEvent Kind = "event"
	// KindAlert: an alert was raised or cleared.
	KindAlert Kind = "alert"
	// KindAudit: somebody changed something on the node itself.
	KindAudit Kind = "audit"
	// KindGap: entries are missing; Entry.Gap says which.
	KindGap Kind = "gap"
)

// kinds in the order of their bytes on the disk.
var kinds = []Kind{KindEvent, KindAlert, KindAudit, KindGap}

const (
	maxMessage = 2 << 10
	// maxData bounds Entry.Data as JSON; more is left out.
	maxData = 2 << 10
	// maxWord bounds Topic and Severity.
	maxWord = 64
)

// Entry is one thing that happened. Whoever adds it says Kind, Severity, Topic,
// Message and Data; the outbox adds the rest.
type Entry struct {
	// Sequence counts the node's entries, over reboots, and is never used twice.
	Sequence uint64 `json:"-"`
	// Boot is random for each boot of the machine, and Up how long that had run
	// (CLOCK_BOOTTIME): they order and date an entry where the clock is wrong.
	Boot string        `json:"b"`
	Up   time.Duration `json:"u"`
	// Run is how long the node had run since the outbox was made, over all boots:
	// what the age of an entry is counted by.
	Run time.Duration `json:"r"`
	// At is what the clock said, and Trusted whether it was believed. Where it was
	// not, At is never before that of the entry before.
	At       time.Time `json:"t"`
	Trusted  bool      `json:"ok,omitempty"`
	Kind     Kind      `json:"-"`
	Severity string    `json:"s,omitempty"`
	// Topic says in a word what it is about, such as Podman or Plan.
	Topic   string `json:"p,omitempty"`
	Message string `json:"m,omitempty"`
	// Data for programs, at most 2 KiB as JSON.
	Data map[string]string `json:"d,omitempty"`
	// Gap of an entry of KindGap.
	Gap *Gap `json:"g,omitempty"`
}

// Gap stands for entries that are missing: of those From to To, Count are, and the
// others are there beside it. The entry's Sequence is To.
type Gap struct {
	From uint64 `json:"f"`
	To   uint64 `json:"to"`
	// Count is 0 where nobody knows.
	Count uint64 `json:"c"`
	// Why in words.
	Why string `json:"w"`
}

const (
	whyFull    = "there was no room for them"
	whyOld     = "they were too old"
	whyDamaged = "the place where they were kept is damaged"
	whyTorn    = "the power went, or the disk failed, while the last of them were written"
	whyGone    = "the masters have lost them, and the node did not keep them any longer"
)

// tidy bounds what others say.
func (e *Entry) tidy() {
	e.Topic, e.Severity, e.Message = clip(e.Topic, maxWord), clip(e.Severity, maxWord), clip(e.Message, maxMessage)
	if data, err := json.Marshal(e.Data); err != nil || len(data) > maxData {
		e.Data = nil
	}
	if !slices.Contains(kinds, e.Kind) {
		e.Kind = KindEvent
	}
}

// follow makes a time that was not believed the earliest that it can have been, given
// the entry before: so entries are in order by their times too.
func (e *Entry) follow(before Entry) {
	if e.Trusted {
		return
	}
	earliest := before.At
	if e.Boot == before.Boot {
		earliest = earliest.Add(max(0, e.Up-before.Up))
	}
	if e.At.Before(earliest) {
		e.At = earliest
	}
}

func clip(s string, n int) string {
	if len(s) > n {
		s = s[:n]
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}

// fold leaves out what may go: the events and alerts, and all if everything may.
// One gap stands for what is left out and for the gaps that were there. Entries
// are in the order of their sequences, before and after.
func fold(entries []Entry, everything bool, why string) []Entry {
	var gap *Entry
	var out []Entry
	for _, e := range entries {
		if e.Kind == KindAudit && !everything {
			out = append(out, e)
			continue
		}
		g := Gap{From: e.Sequence, To: e.Sequence, Count: 1, Why: why}
		if e.Gap != nil {
			g = *e.Gap
		}
		if gap != nil {
			g.From = min(g.From, gap.Gap.From)
			g.Count += gap.Gap.Count
			if e.Gap != nil {
				g.Why = gap.Gap.Why
			}
		}
		e.Kind, e.Gap, e.Severity, e.Topic, e.Message, e.Data = KindGap, &g, "", "", "", nil
		gap = &e
	}
	if gap != nil {
		out = append(out, *gap)
		slices.SortStableFunc(out, func(a, b Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	}
	return out
}

// A frame is: the mark, the length of the payload, the CRC-32C of all that
// follows it, the kind, the sequence, what was acknowledged when it was written,
// and the payload. Numbers are little-endian. The head alone tells what a scan
// needs, so that a recovery reads no JSON.
const (
	headBytes  = 32
	maxPayload = 16 << 10
)

// mark begins each frame. Behind a damaged place the next one is looked for.
var mark = []byte{0xf1, 'P', 'c', 0x0b}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// kindHead is that of the frame with which a file begins.
const kindHead = 0xff

// fileHead begins each file.
type fileHead struct {
	// Log is random for each outbox: a new one counts from 1 again.
	Log string `json:"log"`
	// Size that the file was made with; a shorter one has lost its end.
	Size int `json:"size,omitempty"`
	// Through and Count of the file of what was kept: it has all that was kept of
	// the entries up to Through, and they are Count.
	Through uint64 `json:"through,omitempty"`
	Count   int    `json:"count,omitempty"`
}

// frame is a whole one as it was found.
type frame struct {
	at, end         int // of the file
	kind            byte
	sequence, acked uint64
	payload         []byte
}

func appendFrame(buf []byte, kind byte, sequence, acked uint64, payload []byte) []byte {
	at := len(buf)
	buf = append(buf, mark...)
	buf = binary.LittleEndian.AppendUint32(buf, uint32(len(payload)))
	buf = append(buf, 0, 0, 0, 0, kind, 0, 0, 0)
	buf = binary.LittleEndian.AppendUint64(buf, sequence)
	buf = binary.LittleEndian.AppendUint64(buf, acked)
	buf = append(buf, payload...)
	binary.LittleEndian.PutUint32(buf[at+8:], checksum(buf[at:]))
	return buf
}

// checksum of a frame, of all but the mark and itself.
func checksum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[4:8], castagnoli), castagnoli, b[12:])
}

// frameAt reads the frame that begins at data[at], if there is a whole one.
func frameAt(data []byte, at int) (frame, bool) {
	b := data[at:]
	if len(b) < headBytes || !bytes.Equal(b[:4], mark) {
		return frame{}, false
	}
	n := binary.LittleEndian.Uint32(b[4:])
	if n > maxPayload || headBytes+int(n) > len(b) {
		return frame{}, false
	}
	b = b[:headBytes+int(n)]
	if checksum(b) != binary.LittleEndian.Uint32(b[8:]) {
		return frame{}, false
	}
	return frame{
		at: at, end: at + len(b), kind: b[12], sequence: binary.LittleEndian.Uint64(b[16:]), acked: binary.LittleEndian.Uint64(b[24:]),
		payload: b[headBytes:],
	}, true
}

// scan calls see with each whole frame of a file, in order, and returns where the
// last of them ends and whether there is anything else than zeroes behind it.
func scan(data []byte, see func(frame)) (end int, torn bool) {
	for at := 0; at < len(data); {
		f, ok := frameAt(data, at)
		if ok {
			see(f)
			at, end = f.end, f.end
			continue
		}
		next := bytes.Index(data[at+1:], mark)
		if next < 0 {
			break
		}
		at += 1 + next
	}
	return end, len(bytes.TrimLeft(data[end:], "\x00")) > 0
}

// encode appends the frame of an entry.
func (e Entry) encode(buf []byte, acked uint64) []byte {
	payload, err := json.Marshal(e)
	if err != nil { // a year beyond 9999: a clock may say anything
		e.At = time.Time{}
		payload, _ = json.Marshal(e)
	}
	kind := max(0, slices.Index(kinds, e.Kind))
	return appendFrame(buf, byte(kind), e.Sequence, acked, payload)
}

// entry reads the payload.
func (f frame) entry() (Entry, error) {
	var e Entry
	if int(f.kind) >= len(kinds) {
		return e, fmt.Errorf("entry %d is of an unknown kind %d", f.sequence, f.kind)
	}
	if err := json.Unmarshal(f.payload, &e); err != nil {
		return e, fmt.Errorf("entry %d: %w", f.sequence, err)
	}
	e.Sequence, e.Kind = f.sequence, kinds[f.kind]
	return e, nil
}

func encodeHead(h fileHead) []byte {
	payload, _ := json.Marshal(h) // strings and numbers: cannot fail
	return appendFrame(nil, kindHead, 0, 0, payload)
}
