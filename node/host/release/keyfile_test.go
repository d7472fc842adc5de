package release_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
)

func TestReadKeysAcceptsOnlyPublicKeyFiles(t *testing.T) {
	a, b := releasetest.NewKey(t).Public, releasetest.NewKey(t).Public
	inUTF16 := "\xfe\xff\x00" + strings.Join(strings.Split(a+"\n"+b, ""), "\x00")
	for content, want := range map[string][]string{
		"untrusted comment: minisign public key\n" + a + "\n": {a},
		"\ufeff" + a + "\r\n" + b + "\r\n":                    {a, b},
		inUTF16:                                               {a, b},
		a + "\nsomething else\n":                              nil,
		"\n":                                                  nil,
	} {
		path := filepath.Join(t.TempDir(), "KEYS")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := release.ReadKeys(path); (err != nil) != (want == nil) || err == nil && !slices.Equal(got, want) {
			t.Errorf("ReadKeys of %q = %v, %v, want %v (an error if empty)", content, got, err, want)
		}
	}
}
