package volume

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestSaveKeepsRecoveryKey(t *testing.T) {
	const key = "AGE-SECRET-KEY-1QQQQ\r\n"
	for old, kept := range map[string]bool{
		"# cluster: farm\r\n" + key: true, key: true,
		"": false, "a.key\x00\x00\n" + key: false, // an archive that contains a key
	} {
		name := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}
		err := save(name, func(w io.Writer) error { _, err := io.WriteString(w, "new"); return err })
		if got, _ := os.ReadFile(name); (string(got) == old) != kept || (err != nil) != kept {
			t.Errorf("%q became %q: %v", old, got, err)
		}
	}
}
