package gossip

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/time/rate"
)

// delegate receives memberlist's callbacks. Most are called under memberlist's lock, so they copy their input and
// return quickly.
type delegate struct {
	m       *Mesh
	wire    *transport
	notes   *memberlist.TransmitLimitedQueue
	current atomic.Pointer[[]byte] // this node's meta as memberlist currently advertises it
}

func addrOf(n *memberlist.Node) netip.AddrPort {
	ip, _ := netip.AddrFromSlice(n.Addr)
	return netip.AddrPortFrom(ip.Unmap(), n.Port)
}

func (d *delegate) NotifyJoin(n *memberlist.Node)  { d.NotifyUpdate(n) }
func (d *delegate) NotifyLeave(n *memberlist.Node) { d.m.view.gone(n.Name) }

func (d *delegate) NotifyUpdate(n *memberlist.Node) {
	if n.Name == d.m.opts.ID {
		meta := bytes.Clone(n.Meta)
		d.current.Store(&meta)
		return
	}
	d.m.view.alive(n.Name, addrOf(n), n.Meta)
}

// advertised reports whether memberlist advertises this node's latest meta.
func (d *delegate) advertised() bool {
	current := d.current.Load()
	return current != nil && bytes.Equal(*current, d.NodeMeta(0))
}

func (d *delegate) NotifyConflict(existing, other *memberlist.Node) {
	select {
	case d.m.conflicts <- idConflict{id: existing.Name, held: addrOf(existing), other: addrOf(other)}:
	default:
	}
}

func (d *delegate) NodeMeta(int) []byte { return d.m.raw(d.m.opts.ID) }

func (d *delegate) AckPayload() []byte { return nil }

func (d *delegate) NotifyPingComplete(n *memberlist.Node, _ time.Duration, _ []byte) {
	d.m.view.reached(n.Name)
	d.m.pauseProbes(d.wire.ctx, n.Name)
}

func (d *delegate) NotifyMsg(b []byte) {
	if payload, ok := decodePayload(b); ok {
		d.m.opts.Hear(payload)
		return
	}
	for _, f := range decodeNote(b) {
		if d.m.view.goodbye(f.ID, f.Instance) {
			d.notes.QueueBroadcast(broadcast{f.ID, encodeNote([]farewell{f})})
		}
	}
}

func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	return d.notes.GetBroadcasts(overhead, limit)
}

// LocalState adds the known leave announcements to every full state exchange, so that a node that missed them can
// reclassify those failures as graceful leaves.
func (d *delegate) LocalState(bool) []byte {
	left := d.m.view.departed()
	if len(left) == 0 {
		return nil
	}
	return encodeNote(left)
}

func (d *delegate) MergeRemoteState(b []byte, _ bool) {
	for _, f := range decodeNote(b) {
		d.m.view.goodbye(f.ID, f.Instance)
	}
}

const (
	maxNote      = 16 << 10 // maximum size of a note in bytes
	maxFarewells = 64       // maximum number of farewells in a note
)

// farewell announces that one instance of a node is leaving gracefully.
type farewell struct {
	ID       string `json:"n"`
	Instance string `json:"i"`
}

// note is a user message that is sent through memberlist. Unknown fields are ignored.
type note struct {
	Bye []farewell `json:"bye,omitempty"`
}

func encodeNote(f []farewell) []byte {
	b, _ := json.Marshal(note{f}) // strings only: cannot fail
	return b
}

// decodeNote parses a note from another node. It returns nil for invalid input.
func decodeNote(b []byte) []farewell {
	var n note
	if len(b) > maxNote || json.Unmarshal(b, &n) != nil {
		return nil
	}
	return n.Bye[:min(len(n.Bye), maxFarewells)]
}

// broadcast is a note queued for all members. A newer one about the same node replaces it.
type broadcast struct {
	name string
	msg  []byte
}

var _ memberlist.NamedBroadcast = broadcast{}

func (b broadcast) Invalidates(memberlist.Broadcast) bool { return false }
func (b broadcast) Name() string                          { return b.name }
func (b broadcast) Message() []byte                       { return b.msg }
func (b broadcast) Finished()                             {}

const (
	// warnEvery and warnBurst rate-limit warnings, because any host can make memberlist log one per packet.
	warnEvery = 1
	warnBurst = 20
)

// libraryLog turns memberlist's "[LEVEL] memberlist: text" lines into slog records.
type libraryLog struct {
	to    *slog.Logger
	limit *rate.Limiter
}

// newLibraryLog returns a logger for memberlist. If warnings are disabled, the logger skips formatting altogether.
func newLibraryLog(to *slog.Logger) *log.Logger {
	if !to.Enabled(context.Background(), slog.LevelWarn) {
		return log.New(io.Discard, "", 0)
	}
	return log.New(&libraryLog{to: to, limit: rate.NewLimiter(warnEvery, warnBurst)}, "", 0)
}

func (l *libraryLog) Write(line []byte) (int, error) {
	level, text := parseLine(line)
	if l.to.Enabled(context.Background(), level) && (level < slog.LevelWarn || l.limit.Allow()) {
		l.to.Log(context.Background(), level, text)
	}
	return len(line), nil
}

// parseLine splits a memberlist log line into level and text. Errors become warnings, because they mostly concern other
// nodes' failures. Info lines become debug, because they concern suspicions that either clear or turn into events.
// Refutations are debug too, because every restart and address change causes one.
func parseLine(line []byte) (slog.Level, string) {
	text := bytes.TrimSpace(line)
	level := slog.LevelDebug
	if word, rest, ok := bytes.Cut(text, []byte("] ")); ok && bytes.HasPrefix(word, []byte("[")) {
		switch string(word[1:]) {
		case "WARN", "ERR", "ERROR":
			level = slog.LevelWarn
		}
		text = rest
	}
	text = bytes.TrimPrefix(text, []byte("memberlist: "))
	if bytes.HasPrefix(text, []byte("Refuting a")) {
		level = slog.LevelDebug
	}
	return level, "gossip: " + string(text)
}
