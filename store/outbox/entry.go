package outbox

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

// Kind is the type of an Entry.
type Kind string

const (
	// KindEvent records an event.
	KindEvent Kind = "event"
	// KindAlert records that an alert was raised or cleared.
	KindAlert Kind = "alert"
	// KindAudit records a change that a user made locally on the node.
	KindAudit Kind = "audit"
	// KindGap marks missing entries, which Entry.Gap describes.
	KindGap Kind = "gap"
)

// kinds is indexed by the kind byte stored on disk.
var kinds = []Kind{KindEvent, KindAlert, KindAudit, KindGap}

const (
	maxMessage = 2 << 10
	// maxData limits Entry.Data as JSON. Larger data is dropped.
	maxData = 2 << 10
	// maxLabel limits the length of Topic and Severity.
	maxLabel = 64
)

// Entry is one record in the outbox. The caller sets Kind, Severity, Topic, Message and Data; the outbox sets the rest.
type Entry struct {
	// Sequence numbers the node's entries across reboots and is never reused.
	Sequence uint64 `json:"-"`
	// Boot is a random ID for each boot, and Up is the time since boot (CLOCK_BOOTTIME). They order and date entries
	// when the wall clock is wrong.
	Boot string        `json:"b"`
	Up   time.Duration `json:"u"`
	// Run is the node's total running time, across boots, since the outbox was created. An entry's age is measured by
	// it.
	Run time.Duration `json:"r"`
	// At is the wall-clock time, and Trusted reports whether the clock was reliable. An untrusted At is never earlier
	// than that of the previous entry.
	At       time.Time `json:"t"`
	Trusted  bool      `json:"ok,omitempty"`
	Kind     Kind      `json:"-"`
	Severity string    `json:"s,omitempty"`
	// Topic is a one-word subject, such as Podman or Plan.
	Topic   string `json:"p,omitempty"`
	Message string `json:"m,omitempty"`
	// Data holds machine-readable details, at most 2 KiB as JSON.
	Data map[string]string `json:"d,omitempty"`
	// Gap is set for KindGap.
	Gap *Gap `json:"g,omitempty"`
}

// Gap describes missing entries: Count of the entries from From to To are missing, and the rest are still present. The
// gap entry's Sequence is To.
type Gap struct {
	From uint64 `json:"f"`
	To   uint64 `json:"to"`
	// Count is 0 if unknown.
	Count uint64 `json:"c"`
	// Why is a human-readable reason.
	Why string `json:"w"`
}

// Reasons for a gap. Do not reword whyDamaged: it is compared with text stored on disk.
const (
	whyFull    = "the node ran out of space for them"
	whyOld     = "they were too old"
	whyDamaged = "the place where they were kept is damaged"
	whyTorn    = "a power loss or disk failure interrupted a write"
	whyGone    = "the masters lost them, and the node no longer has them"
)

// tidy enforces the limits on the fields set by the caller.
func (e *Entry) tidy() {
	e.Topic = clip(e.Topic, maxLabel)
	e.Severity = clip(e.Severity, maxLabel)
	e.Message = clip(e.Message, maxMessage)
	if data, err := json.Marshal(e.Data); err != nil || len(data) > maxData {
		e.Data = nil
	}
	if !slices.Contains(kinds, e.Kind) {
		e.Kind = KindEvent
	}
}

// follow raises an untrusted timestamp to the earliest time possible after the previous entry, so that timestamps stay
// in order.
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
	return strings.ToValidUTF8(s[:min(len(s), n)], "\uFFFD")
}

// fold replaces events, alerts and existing gaps with a single gap. If everything is set, it replaces audit entries
// too. Both input and output are in sequence order.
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
		e.Kind = KindGap
		e.Gap = &g
		e.Severity = ""
		e.Topic = ""
		e.Message = ""
		e.Data = nil
		gap = &e
	}
	if gap != nil {
		out = append(out, *gap)
		lean.SortStableFunc(out, func(a, b Entry) int { return cmp.Compare(a.Sequence, b.Sequence) })
	}
	return out
}

// A frame consists of the mark, the payload length, a CRC-32C, the kind, the sequence, the acknowledged sequence at the
// time of writing, and the payload. Numbers are little-endian. The header has everything that a scan needs, so recovery
// does not parse JSON.
const (
	headBytes  = 32
	maxPayload = 16 << 10
)

// mark starts each frame. After corrupt data, a scan resumes at the next mark.
var mark = []byte{0xf1, 'P', 'c', 0x0b}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// kindHead is the kind of the first frame in a file.
const kindHead = 0xff

// fileHead is the payload of the first frame in a file.
type fileHead struct {
	// Log is the outbox's random ID. A new outbox restarts its sequence at 1.
	Log string `json:"log"`
	// Size is the size at creation. A shorter file has been truncated.
	Size int `json:"size,omitempty"`
	// Through and Count are set in the kept file, which holds the Count remaining entries up to sequence Through.
	Through uint64 `json:"through,omitempty"`
	Count   int    `json:"count,omitempty"`
}

// frame is a valid frame read from a file.
type frame struct {
	at, end         int // file offsets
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

// checksum returns the CRC of a frame, excluding the mark and the CRC field.
func checksum(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[4:8], castagnoli), castagnoli, b[12:])
}

// frameAt returns the frame at data[at], if it is complete and valid.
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
		at:       at,
		end:      at + len(b),
		kind:     b[12],
		sequence: binary.LittleEndian.Uint64(b[16:]),
		acked:    binary.LittleEndian.Uint64(b[24:]),
		payload:  b[headBytes:],
	}, true
}

// scan calls see for each valid frame in order. It returns the end of the last frame and whether nonzero bytes follow
// it.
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

// encode appends e's frame to buf.
func (e Entry) encode(buf []byte, acked uint64) []byte {
	payload, err := json.Marshal(e)
	if err != nil { // a wrong clock can report a year after 9999
		e.At = time.Time{}
		payload, _ = json.Marshal(e)
	}
	kind := max(0, slices.Index(kinds, e.Kind))
	return appendFrame(buf, byte(kind), e.Sequence, acked, payload)
}

// entry decodes the payload. It returns false for a file's head, an unknown kind or invalid JSON.
func (f frame) entry() (e Entry, ok bool) {
	if int(f.kind) >= len(kinds) || json.Unmarshal(f.payload, &e) != nil {
		return Entry{}, false
	}
	e.Sequence = f.sequence
	e.Kind = kinds[f.kind]
	return e, true
}

func encodeHead(h fileHead) []byte {
	payload, _ := json.Marshal(h) // strings and numbers: cannot fail
	return appendFrame(nil, kindHead, 0, 0, payload)
}
