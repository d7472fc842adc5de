package release

import (
	"errors"
	"io"
	"os"
	"strings"

	"piccolo.io/piccolo/topology/textfile"
)

// maxKeyFile is the maximum size of a key file in bytes.
const maxKeyFile = 4096

// ReadKeys parses text as a public key, or else as the path of a key file. The key is tried first because it may
// contain slashes.
func ReadKeys(text string) (keys []string, err error) {
	if key, err := ParseKey(text); err == nil {
		return []string{key}, nil
	}
	var content []byte
	f, err := os.Open(text)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(io.LimitReader(f, maxKeyFile+1))
	}
	if err != nil || len(content) > maxKeyFile { // do not echo text: it may be a private key
		return nil, errors.New("must be a minisign public key or a small, readable key file")
	}
	content = textfile.Decode(content)
	if key, err := ParseKey(string(content)); err == nil || len(strings.Fields(string(content))) == 0 {
		return []string{key}, err
	}
	for line := range strings.FieldsSeq(string(content)) {
		key, err := ParseKey(line)
		if err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}
