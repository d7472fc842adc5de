package workload_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestArchivesAreComparedWithoutTheirCompression(t *testing.T) {
	compress := func(text string, level int) []byte {
		var out bytes.Buffer
		w, err := gzip.NewWriterLevel(&out, level)
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.Write([]byte(text))
		if err := errors.Join(err, w.Close()); err != nil {
			t.Fatal(err)
		}
		return out.Bytes()
	}
	const archive = "shop_site-0a1b2c"
	files := strings.Repeat("index.html ", 100)
	stored := compress(files, gzip.BestCompression)
	recompressed := compress(files, gzip.NoCompression)
	damaged := bytes.Replace(recompressed, []byte("index"), []byte("other"), 1)
	huge := strings.Repeat("a", 2*workload.MaxDirectoryBytes+1)
	for _, c := range []struct {
		name, of        string
		stored, content []byte
		want            bool
	}{
		{"same bytes", "shop_key", []byte("a"), []byte("a"), true},
		{"same files", archive, stored, recompressed, true},
		{"other files", archive, stored, compress(files+"!", gzip.BestCompression), false},
		{"damaged archive with the same trailer", archive, stored, damaged, false},
		{"compressed file of the user", "shop_dump", stored, recompressed, false},
		{"not compressed", archive, []byte("one and the same end"), []byte("two and the same end"), false},
		{"too large", archive, compress(huge, gzip.BestSpeed), compress(huge, gzip.BestCompression), false},
	} {
		f := workload.File{App: "shop", Of: c.of, Content: c.stored}
		if got := f.HasContent(c.content); got != c.want {
			t.Errorf("%s: HasContent = %v, want %v", c.name, got, c.want)
		}
	}
}
