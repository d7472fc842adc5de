package store_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestOnlyLargeValuesAreCompressed(t *testing.T) {
	t.Parallel()
	type note struct {
		Title, Text string
		Compressed  bool // set only by the compressed part
	}
	notes := store.NewCollection[note](storetest.New(t), "notes", "note")
	compress := store.Compress(func(n note) (note, [][]byte) {
		text, _ := json.Marshal(n.Text)
		return note{Title: n.Title}, [][]byte{[]byte(`{"Compressed":true,"Text":`), text, []byte(`}`)}
	})
	for key, size := range map[string]int{"small": 100, "large": 100_000} {
		want := note{Title: key, Text: strings.Repeat("x", size)}
		if _, err := notes.Create(t.Context(), key, want, compress); err != nil {
			t.Fatal(err)
		}
		if r, err := notes.Get(t.Context(), key); err != nil || r.Value != (note{key, want.Text, key == "large"}) {
			t.Errorf("%s: got %d bytes, compressed %v, %v", key, len(r.Value.Text), r.Value.Compressed, err)
		}
		if _, _, err := notes.Modify(t.Context(), key, func(n *note) error { n.Title, n.Compressed = "new", false; return nil }); err != nil {
			t.Fatal(err)
		}
		if r, err := notes.Get(t.Context(), key); err != nil || r.Value != (note{"new", want.Text, false}) {
			t.Errorf("%s, modified: got %d bytes, compressed %v, %v", key, len(r.Value.Text), r.Value.Compressed, err)
		}
	}
	if _, err := notes.Create(t.Context(), "huge", note{Text: strings.Repeat("x", store.MaxValueBytes)}, compress); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("a value that fits only when compressed: got %v, want ErrTooLarge", err)
	}
}
