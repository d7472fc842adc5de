package sealedfiles

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/node/host/disk"
)

var (
	// ErrNotFound: nothing is kept under this name.
	ErrNotFound = errors.New("not kept")
	// ErrDamaged: what is kept cannot be read, or was sealed by another node.
	ErrDamaged = errors.New("damaged, or sealed by another node")
)

const (
	// KeyBytes of a key.
	KeyBytes = 32
	// A sealed file is: magic, nonce (12 bytes), ciphertext, tag (16 bytes).
	magic = "PV\x01"
	// head begins what the seal covers beside the content; the name follows, so
	// that no file can be put in another's place.
	head = "piccolo vault 1\x00"
	// overhead is more than a seal adds.
	overhead = 64
	maxName  = 200
)

// Options of a Store; all are needed.
type Options struct {
	// Dir holds the files and nothing else; it is made (0700) with the first.
	Dir string
	// Key has KeyBytes.
	Key []byte
	// MaxBytes bounds one file's content.
	MaxBytes int
}

// Store is one directory of sealed files. Its methods are safe for concurrent
// use; two processes must not share a directory.
type Store struct {
	dir  string
	max  int
	aead cipher.AEAD
	mu   sync.Mutex // one change at a time
}

// Open checks the options. It touches no file.
func Open(o Options) (*Store, error) {
	switch {
	case !filepath.IsAbs(o.Dir):
		return nil, fmt.Errorf("open sealed files: Dir %q is not an absolute path", o.Dir)
	case len(o.Key) != KeyBytes:
		return nil, fmt.Errorf("open sealed files: Key has %d bytes, not %d", len(o.Key), KeyBytes)
	case o.MaxBytes < 1:
		return nil, fmt.Errorf("open sealed files: MaxBytes %d is not positive", o.MaxBytes)
	}
	block, err := aes.NewCipher(o.Key)
	if err != nil {
		return nil, fmt.Errorf("open sealed files: %w", err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		return nil, fmt.Errorf("open sealed files: %w", err)
	}
	return &Store{dir: o.Dir, max: o.MaxBytes, aead: aead}, nil
}

// Get returns what is kept under a name. ErrNotFound, ErrDamaged.
func (s *Store) Get(name string) ([]byte, error) {
	path, err := s.path(name)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", name, ErrNotFound)
	}
	if err != nil {
		return nil, fmt.Errorf("read what is kept: %w", err)
	}
	defer f.Close()
	sealed, err := io.ReadAll(io.LimitReader(f, int64(s.max+overhead)))
	if err != nil {
		return nil, fmt.Errorf("read what is kept: %w", err)
	}
	rest, ok := bytes.CutPrefix(sealed, []byte(magic))
	if !ok {
		return nil, fmt.Errorf("%s: %w", path, ErrDamaged)
	}
	content, err := s.aead.Open(nil, nil, rest, []byte(head+name))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, ErrDamaged)
	}
	return content, nil
}

// Put keeps content under a name, whatever happens to the power afterwards, and
// reports whether it had to write. A name is 1 to 200 bytes, none of them "/", and
// does not begin with ".".
func (s *Store) Put(name string, content []byte) (written bool, err error) {
	path, err := s.path(name)
	if err != nil {
		return false, err
	}
	if len(content) > s.max {
		return false, fmt.Errorf("keep %s: it has %d bytes, at most %d are kept", name, len(content), s.max)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if have, err := s.Get(name); err == nil && bytes.Equal(have, content) {
		return false, nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return false, fmt.Errorf("keep %s: %w", name, err)
	}
	sealed := s.aead.Seal([]byte(magic), nil, content, []byte(head+name))
	err = renameio.WriteFile(path, sealed, 0o600, renameio.WithTempDir(s.dir), renameio.WithStaticPermissions(0o600), renameio.IgnoreUmask())
	if err == nil {
		err = disk.SyncDir(s.dir)
	}
	if err != nil {
		return false, fmt.Errorf("keep %s: %w", name, err)
	}
	return true, nil
}

// Keep removes all but the named files, and what an interrupted Put has left.
func (s *Store) Keep(names map[string]bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	removed := false
	for _, e := range entries {
		if !names[e.Name()] {
			err, removed = errors.Join(err, os.Remove(filepath.Join(s.dir, e.Name()))), true
		}
	}
	if removed {
		err = errors.Join(err, disk.SyncDir(s.dir))
	}
	if err != nil {
		return fmt.Errorf("remove what is not used any more: %w", err)
	}
	return nil
}

func (s *Store) path(name string) (string, error) {
	if name == "" || len(name) > maxName || name[0] == '.' || strings.ContainsAny(name, "/\x00") {
		return "", fmt.Errorf("sealed files: name %.80q is not valid", name)
	}
	return filepath.Join(s.dir, name), nil
}
