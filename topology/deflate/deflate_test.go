package deflate

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestExpandRestoresAllParts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var parts [][]byte
	for _, n := range []int{0, 1, 50, 3000, 100_000} {
		text := make([]rune, n)
		for i := range text {
			text[i] = random.Int32N(1 << (7 + random.IntN(14)))
		}
		part, _ := json.Marshal(string(text))
		parts = append(parts, part, nil, []byte(dictionary))
	}
	if got, err := Expand(Parts(parts)); err != nil || !bytes.Equal(got, bytes.Join(parts, nil)) {
		t.Errorf("got %d bytes, %v", len(got), err)
	}
}

func TestExpandRejectsInvalidInput(t *testing.T) {
	good := Parts([][]byte{[]byte(`{"id":"one"}`)})
	for name, in := range map[string][]byte{
		"truncated": good[:len(good)-1], "not compressed": []byte("\xff\xff"), "too large": Parts([][]byte{make([]byte, maxBytes), {1}}),
	} {
		if _, err := Expand(in); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

func TestDictionaryIsUnchanged(t *testing.T) {
	if got := fmt.Sprintf("%.8x", sha256.Sum256([]byte(dictionary))); got != "1a054e9a12b18f6f" {
		t.Errorf("the dictionary's digest is now %s: stored records would become unreadable", got)
	}
}
