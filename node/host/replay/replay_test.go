package replay

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestPipeIsNotReplayedBeyondItsRoom(t *testing.T) {
	r := New(strings.NewReader("12345"))
	defer r.Close()
	r.room = 4
	first, _ := r.FromStart()
	if text, err := io.ReadAll(first); string(text) != "12345" {
		t.Errorf("the first pass read %q, %v", text, err)
	}
	if _, err := r.FromStart(); !errors.Is(err, ErrNotKept) {
		t.Errorf("a second pass: got %v, want ErrNotKept", err)
	}
}
