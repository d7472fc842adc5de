package transfer

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/transfer/transfertest"
)

func TestCheckCountsFilesAndRefusesBadArchives(t *testing.T) {
	dir := t.TempDir()
	exported := func() []byte {
		var b bytes.Buffer
		if err := (job{}).export(t.Context(), dir, false, &b); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	transfertest.Fill(t, dir)
	good := exported()
	if files, size, err := Check(bytes.NewReader(good)); files != 9 || size>>20 != 9 || err != nil {
		t.Errorf("got %d files, %d bytes, %v", files, size, err)
	}
	if err := os.MkdirAll(filepath.Join(dir, strings.Repeat("d/", maxDepth)), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, bad := range map[string][]byte{
		"empty": nil, "truncated": good[:3*512], "wrong header": append([]byte("x"), good[1:]...), "too deep": exported(),
	} {
		if _, _, err := Check(bytes.NewReader(bad)); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
