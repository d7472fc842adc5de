package volume

import (
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// wide encodes ASCII text as PowerShell does.
func wide(text string) string {
	return "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
}

// The key must also survive the JSON encoding of the request.
func TestReadKeyInAnyEncoding(t *testing.T) {
	key, err := clusterbackup.NewKey("farm", "0123456789abcdef0123456789abcdef", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	name, crlf := filepath.Join(t.TempDir(), "key"), strings.ReplaceAll(string(key.Encode()), "\n", "\r\n")
	for encoding, text := range map[string]string{"CRLF": crlf, "BOM": "\ufeff" + crlf, "UTF-16": wide(crlf)} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		var r RestoreRequest
		r.Key, _ = volumebackup.KeyFor(t.Context(), nil, name)
		sent, _ := json.Marshal(r)
		_ = json.Unmarshal(sent, &r)
		if got, err := r.recoveryKey(); err != nil || got.Recipient() != key.Recipient() {
			t.Errorf("%s: got %v, %v", encoding, got, err)
		}
	}
}

func TestSaveKeepsRecoveryKey(t *testing.T) {
	const key = "AGE-SECRET-KEY-1QQQQ\r\n"
	for old, kept := range map[string]bool{
		"# cluster: farm\r\n" + key: true, key: true, wide(key): true,
		"": false, "a.key\x00\x00\n" + key: false, // an archive that contains a key
	} {
		name := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(name, []byte(old), 0o600); err != nil {
			t.Fatal(err)
		}
		err := save(name, func(w io.Writer) error { _, err := io.WriteString(w, "new"); return err })
		if got, _ := os.ReadFile(name); (string(got) == old) != kept || (err != nil) != kept {
			t.Errorf("saving over %q left %q with error %v; want the file kept and an error: %t", old, got, err, kept)
		}
	}
}

func TestSaveRefusesOtherFormats(t *testing.T) {
	for name, refused := range map[string]bool{"a.zip": true, "a.ZIP": true, "a.tar.xz": true, "a.tar.bz2": true, "a.7z": true, "a.tar": false, "a.tgz": false, "a.bak": false} {
		err := save(filepath.Join(t.TempDir(), name), func(io.Writer) error { return nil })
		if (err != nil) != refused {
			t.Errorf("save(%q) = %v, want an error: %t", name, err, refused)
		}
	}
}

func TestInterruptedRemovalIsFinished(t *testing.T) {
	lost := api.Interruptedf("lost connection to the node")
	missing := api.NotFoundf("no such volume")
	inUse := api.Conflictf("the files belong to a service")
	for name, c := range map[string]struct {
		results []error
		want    error
	}{
		"interrupted before the removal": {results: []error{lost, nil}},
		"interrupted after the removal":  {results: []error{lost, missing}},
		"mounted again meanwhile":        {results: []error{lost, inUse}, want: inUse},
		"a mistyped name":                {results: []error{missing}, want: missing},
	} {
		synctest.Test(t, func(t *testing.T) {
			attempts := 0
			err := finishRemoval(t.Context(), func() error {
				attempts++
				return c.results[attempts-1]
			})
			if err != c.want || attempts != len(c.results) {
				t.Errorf("%s: got %v after %d attempts, want %v after %d", name, err, attempts, c.want, len(c.results))
			}
		})
	}
}
