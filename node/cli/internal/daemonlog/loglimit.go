package daemonlog

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// logGap is the longest interval at which a recurring warning counts as a repeat.
	logGap = 5 * time.Minute
	// logAgain is how often a repeating warning is logged.
	logAgain = time.Hour
	// logKinds limits the number of distinct warnings that are tracked.
	logKinds = 200
)

// repeated is a log handler that suppresses repeated warnings, such as those of a retry loop. It logs each warning
// once, and then hourly with the number of repeats.
type repeated struct {
	slog.Handler
	with string // the logger's attributes
	seen *seenWarnings
}

type seenWarnings struct {
	mu    sync.Mutex
	kinds map[string]*seenWarning
}

type seenWarning struct {
	reported, last time.Time
	dropped        int
}

// WithoutRepeated wraps h so that a repeated warning is logged once, and then hourly.
func WithoutRepeated(h slog.Handler) slog.Handler {
	return repeated{Handler: h, seen: &seenWarnings{kinds: map[string]*seenWarning{}}}
}

func (h repeated) Handle(ctx context.Context, r slog.Record) error {
	if r.Level < slog.LevelWarn {
		return h.Handler.Handle(ctx, r)
	}
	var attrs []string // sorted below, because etcd's attribute order varies
	r.Attrs(func(a slog.Attr) bool {
		attrs = append(attrs, kindOf(a))
		return true
	})
	slices.Sort(attrs)
	// Mask numbers in the message too, because libraries format values into it.
	dropped, emit := h.seen.record(h.with+numbers.ReplaceAllString(r.Message, "#")+strings.Join(attrs, ""), r.Time)
	if !emit {
		return nil
	}
	if dropped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int("repeated", dropped))
	}
	return h.Handler.Handle(ctx, r)
}

func (h repeated) WithAttrs(attrs []slog.Attr) slog.Handler {
	with := h.with
	for _, a := range attrs {
		with += kindOf(a)
	}
	return repeated{h.Handler.WithAttrs(attrs), with, h.seen}
}

func (h repeated) WithGroup(name string) slog.Handler {
	return repeated{h.Handler.WithGroup(name), h.with + name + ".", h.seen}
}

// record reports whether to log a warning, and how many repeats were suppressed since it was last logged.
func (s *seenWarnings) record(kind string, now time.Time) (dropped int, emit bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.kinds[kind]
	if w == nil {
		s.evict(now)
		w = &seenWarning{}
		s.kinds[kind] = w
	}
	emit = now.Sub(w.last) > logGap || now.Sub(w.reported) >= logAgain
	w.last = now
	if !emit {
		w.dropped++
		return 0, false
	}
	dropped = w.dropped
	w.dropped = 0
	w.reported = now
	return dropped, true
}

// evict evicts expired entries if the table is full, or else the least recently seen one. The caller must hold mu.
func (s *seenWarnings) evict(now time.Time) {
	if len(s.kinds) < logKinds {
		return
	}
	oldest := ""
	for kind, w := range s.kinds {
		if now.Sub(w.last) > logGap {
			delete(s.kinds, kind)
		} else if oldest == "" || w.last.Before(s.kinds[oldest].last) {
			oldest = kind
		}
	}
	if len(s.kinds) >= logKinds {
		delete(s.kinds, oldest)
	}
}

// numbers matches the numbers that vary between errors of the same kind: ports, times and sizes.
var numbers = lean.Regexp(`[0-9][0-9.:]*(ns|µs|ms|s|m|h)?`)

// kindOf returns the deduplication key of an attribute. It ignores numeric values and numbers in errors, but keeps
// digits in other strings, such as names.
func kindOf(a slog.Attr) string {
	value := a.Value.Resolve()
	text := ""
	switch _, isError := value.Any().(error); {
	case isError || a.Key == "error" || a.Key == "err":
		text = numbers.ReplaceAllString(value.String(), "#")
	case value.Kind() == slog.KindString || value.Kind() == slog.KindAny:
		text = value.String()
	}
	return "\n" + a.Key + "=" + text
}
