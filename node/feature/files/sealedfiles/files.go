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
	"slices"
	"strings"
	"sync"

	"piccolo.io/piccolo/node/host/disk"
)

var (
	// ErrNotFound means that no file has the given name.
	ErrNotFound = errors.New("not found")
	// ErrDamaged means that a file is corrupt or was encrypted by another node.
	ErrDamaged = errors.New("damaged or encrypted by another node")
)

const (
	// KeyBytes is the length of a key.
	KeyBytes = 32
	// A sealed file consists of magic, a nonce (12 bytes), the ciphertext and a tag (16 bytes).
	magic = "PV\x01"
	// head followed by the file name is the additional authenticated data, so that files cannot be swapped.
	head = "piccolo vault 1\x00"
	// overhead is an upper bound on the bytes that encryption adds.
	overhead = 64
	maxName  = 200
)

// Options configures a Store. All fields are required.
type Options struct {
	// Dir holds the files and nothing else. The first Put creates it with mode 0700.
	Dir string
	// Key is the encryption key. It must be KeyBytes long.
	Key []byte
	// MaxBytes is the maximum content size of one file.
	MaxBytes int
}

// Store is a directory of encrypted files. Its methods are safe for concurrent use, but two processes must not share a
// directory.
type Store struct {
	dir  string
	max  int
	aead cipher.AEAD
	mu   sync.Mutex // serializes writes
}

// Open validates the options and returns a Store. It does not access the disk.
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

// Get returns the content of the named file. Errors include ErrNotFound and ErrDamaged.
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
		return nil, fmt.Errorf("read encrypted file: %w", err)
	}
	defer f.Close()
	sealed, err := io.ReadAll(io.LimitReader(f, int64(s.max+overhead)))
	if err != nil {
		return nil, fmt.Errorf("read encrypted file: %w", err)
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

// Put durably stores content under a name and reports whether it had to write. A name is 1 to 200 bytes long, contains
// no "/" and does not begin with ".".
func (s *Store) Put(name string, content []byte) (written bool, err error) {
	path, err := s.path(name)
	if err != nil {
		return false, err
	}
	if len(content) > s.max {
		return false, fmt.Errorf("store %s: too large (%d bytes): the limit is %d", name, len(content), s.max)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if have, err := s.Get(name); err == nil && bytes.Equal(have, content) {
		return false, nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return false, fmt.Errorf("store %s: %w", name, err)
	}
	sealed := s.aead.Seal([]byte(magic), nil, content, []byte(head+name))
	if err := disk.WriteFile(path, sealed); err != nil {
		return false, fmt.Errorf("store %s: %w", name, err)
	}
	return true, nil
}

// HasOthers reports whether Keep may have files to remove. It returns true if the directory cannot be read.
func (s *Store) HasOthers(names map[string]bool) bool {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !names[e.Name()] })
}

// Keep removes all files except the named ones, including those left by an interrupted Put.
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
			err = errors.Join(err, os.Remove(filepath.Join(s.dir, e.Name())))
			removed = true
		}
	}
	if removed {
		err = errors.Join(err, disk.SyncDir(s.dir))
	}
	if err != nil {
		return fmt.Errorf("remove unused files: %w", err)
	}
	return nil
}

func (s *Store) path(name string) (string, error) {
	if name == "" || len(name) > maxName || name[0] == '.' || strings.ContainsAny(name, "/\x00") {
		return "", fmt.Errorf("sealed files: name %.80q is not valid", name)
	}
	return filepath.Join(s.dir, name), nil
}
