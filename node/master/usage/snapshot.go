package usage

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"time"
)

// maxSnapshot limits the input of Merge, in bytes. It is about twice the size for maxSubjects, of which 50 are nodes.
const maxSnapshot = 24 << 20

// line is one ring in a snapshot.
type line struct {
	Key    string        `json:"key"`
	Figure string        `json:"figure"`
	Step   time.Duration `json:"step"`
	// Age is the time from the middle of the last step to the snapshot.
	Age time.Duration `json:"age"`
	// Values holds little-endian float32 values, oldest first.
	Values []byte `json:"values"`
}

// Write writes a snapshot of the history as lines of JSON. It holds no lock while it writes.
func (h *History) Write(w io.Writer, at time.Duration) error {
	h.mu.Lock()
	keys := slices.Collect(maps.Keys(h.subjects))
	h.mu.Unlock()
	for _, key := range keys {
		for _, l := range h.lines(key, at) {
			if err := json.NewEncoder(w).Encode(l); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h *History) lines(key string, at time.Duration) (out []line) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.subjects[key]; s != nil {
		for figure, rings := range s.figures {
			for _, r := range rings {
				values, _ := binary.Append(nil, binary.LittleEndian, r.values) // float32 has a fixed size
				out = append(out, line{
					Key:    key,
					Figure: figure,
					Step:   r.step,
					Age:    origin + at - time.Duration(r.last)*r.step - r.step/2,
					Values: values,
				})
			}
		}
	}
	return out
}

// Merge fills the gaps from a snapshot that was written at the given time, which must not be in the future.
// It never replaces a known value.
func (h *History) Merge(from io.Reader, written time.Duration) error {
	for lines := json.NewDecoder(io.LimitReader(from, maxSnapshot)); ; {
		var l line
		if err := lines.Decode(&l); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		h.merge(l, written)
	}
}

func (h *History) merge(l line, written time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(l.Values) == 0 || l.Age > origin+written {
		return
	}
	s := h.subject(l.Key)
	for i := range s.figures[l.Figure] {
		r := &s.figures[l.Figure][i]
		if r.step != l.Step {
			continue
		}
		values := make([]float32, len(l.Values)/4)
		_, _ = binary.Decode(l.Values, binary.LittleEndian, values) // the sizes match
		last := r.number(written - max(0, l.Age))
		for n, v := range values {
			if mine := r.slot(last - len(values) + 1 + n); mine != nil && !known(*mine) {
				*mine = v
			}
		}
	}
}
