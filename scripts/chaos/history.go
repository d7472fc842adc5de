package main

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// What was done to a key of the API.
const (
	opRead  = "read"
	opWrite = "write"
	// opSwap writes only if the key is at the revision that the client has read.
	opSwap = "swap"
)

// What has become of it.
const (
	outOK       = "ok"
	outConflict = "conflict"
	// outUnknown: it may have happened, or may yet.
	outUnknown = "unknown"
)

// op is one call of one client. Times are since the history began.
type op struct {
	Client int           `json:"client"`
	Key    string        `json:"key"`
	Kind   string        `json:"kind"`
	Value  string        `json:"value"`              // written, or read
	Expect int64         `json:"expect,omitempty"`   // revision, of a swap
	Rev    int64         `json:"revision,omitempty"` // read, or of the write; 0: not known
	Out    string        `json:"out"`
	Master string        `json:"master"`
	Err    string        `json:"error,omitempty"`
	Call   time.Duration `json:"call"`
	Return time.Duration `json:"return"`
	// Cached marks a read from a master without its store. It may return any value that the key has had.
	Cached bool `json:"cached,omitempty"`
}

func (o op) String() string {
	text := o.Kind + " " + o.Value
	if o.Expect != 0 {
		text += fmt.Sprintf(" if %d", o.Expect)
	}
	if o.Rev != 0 {
		text += fmt.Sprintf(" (%d)", o.Rev)
	}
	if o.Cached {
		text += ", cached"
	}
	if o.Out != outOK {
		text += ": " + o.Out
	}
	return text + " @" + o.Master
}

// history is every call, in no particular order.
type history struct {
	began time.Time
	mu    sync.Mutex
	ops   []op
}

func newHistory() *history { return &history{began: time.Now()} }

func (h *history) now() time.Duration { return time.Since(h.began) }

func (h *history) add(o op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, o)
}

// all returns a copy.
func (h *history) all() []op {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.ops)
}

// register is what porcupine thinks that a key holds.
type register struct {
	value string
	rev   int64 // 0: not known
}

// registers is the model: each key is a register that knows its revision.
func registers() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return register{} },
		Step: func(state, input, _ any) (bool, any) {
			s, o := state.(register), input.(op)
			switch {
			case o.Kind == opRead:
				ok := s.value == o.Value && (s.rev == 0 || o.Rev == 0 || s.rev == o.Rev)
				return ok, register{o.Value, max(s.rev, o.Rev)}
			case o.Out == outConflict:
				return true, s // by whatever was between; see settle
			case o.Kind == opSwap && o.Expect != s.rev:
				return false, s
			}
			return o.Rev == 0 || o.Rev > s.rev, register{o.Value, o.Rev}
		},
		DescribeOperation: func(input, _ any) string { return input.(op).String() },
		DescribeState: func(state any) string {
			s := state.(register)
			return fmt.Sprintf("%s (%d)", s.value, s.rev)
		},
	}
}

// settle decides what can be known of the calls without an answer, all of one
// key: every value is written once at most. One whose value was read has happened
// before that reading ended. One whose value was never read is left out: a
// history without it can be explained exactly when the whole one can, for it may
// have happened just before another write, or never. (It may also be why a swap
// was refused; so the model takes every refusal.)
func settle(ops []op) []op {
	seen := map[string]time.Duration{}
	for _, o := range ops {
		if at, ok := seen[o.Value]; o.Kind == opRead && (!ok || o.Return < at) {
			seen[o.Value] = o.Return
		}
	}
	var out []op
	for _, o := range ops {
		if o.Out != outUnknown {
			out = append(out, o)
			continue
		}
		if at, ok := seen[o.Value]; ok {
			// Not before it was called: then porcupine finds what is wrong.
			o.Return = max(at, o.Call)
			out = append(out, o)
		}
	}
	return out
}

// verdict is what porcupine says of one key.
type verdict struct {
	key    string
	result porcupine.CheckResult
	info   porcupine.LinearizationInfo
	ops    int
}

// check holds every key against the model, each within the limit. initial is what
// the keys held before.
func check(ops []op, limit time.Duration) []verdict {
	byKey := map[string][]op{}
	var keys []string
	for _, o := range ops {
		if byKey[o.Key] == nil {
			keys = append(keys, o.Key)
		}
		byKey[o.Key] = append(byKey[o.Key], o)
	}
	slices.Sort(keys)
	var out []verdict
	for _, key := range keys {
		var calls []porcupine.Operation
		for _, o := range settle(byKey[key]) {
			if o.Cached {
				o.Call = 0
			}
			calls = append(calls, porcupine.Operation{ClientId: o.Client, Input: o, Output: o.Out, Call: int64(o.Call), Return: min(int64(o.Return), math.MaxInt64)})
		}
		result, info := porcupine.CheckOperationsVerbose(registers(), calls, limit)
		out = append(out, verdict{key: key, result: result, info: info, ops: len(calls)})
	}
	return out
}

// summary counts calls by kind and outcome.
func summary(ops []op) string {
	counts := map[string]int{}
	cached := 0
	for _, o := range ops {
		counts[o.Kind+" "+o.Out]++
		if o.Cached {
			cached++
		}
	}
	var parts []string
	for _, kind := range []string{opRead, opWrite, opSwap} {
		for _, out := range []string{outOK, outConflict, outUnknown} {
			if n := counts[kind+" "+out]; n > 0 {
				parts = append(parts, fmt.Sprintf("%d %s %s", n, kind, out))
			}
		}
	}
	if cached > 0 {
		parts = append(parts, fmt.Sprintf("%d of the reads cached on a master with a full disk", cached))
	}
	return strings.Join(parts, ", ")
}
