package cache

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/google/renameio/v2"
	"golang.org/x/sys/unix"
)

var (
	// ErrNotFound means that nothing was saved under the name.
	ErrNotFound = errors.New("not found")
	// ErrDamaged means that neither the latest nor the previous version is readable.
	ErrDamaged = errors.New("damaged")
	// ErrTooLarge means that the value exceeds 16 MiB as JSON.
	ErrTooLarge = errors.New("too large")
	// ErrInvalid means that an option or a name is not allowed.
	ErrInvalid = errors.New("invalid")
)

const (
	prevSuffix   = ".prev"
	maxNameBytes = 64
	maxBytes     = 16 << 20 // per value, as JSON
)

// Options configures a Cache.
type Options struct {
	// Dir is the absolute path of a directory used only by the cache. It is created with mode 0700 if missing.
	// Required.
	Dir string
	// Full simulates a full disk in tests. It is called before each write, and its error fails the write. Optional.
	Full func() error
}

// Cache is a directory of values. It is safe for concurrent use, but two processes must not share a directory.
type Cache struct {
	dir  string
	full func() error
	sync func(*os.File) error // syncData, except in tests
	mu   sync.Mutex           // serializes Save and Load
}

// New creates the directory if needed and removes temporary files left by an interrupted Save.
func New(opts Options) (*Cache, error) {
	if opts.Full == nil {
		opts.Full = func() error { return nil }
	}
	if !filepath.IsAbs(opts.Dir) {
		return nil, fmt.Errorf("create cache: option Dir %q: must be an absolute path: %w", opts.Dir, ErrInvalid)
	}
	if err := os.MkdirAll(opts.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("open cache %s: %w", opts.Dir, err)
	}
	files, err := os.ReadDir(opts.Dir)
	for _, f := range files {
		if strings.HasPrefix(f.Name(), ".") && f.Type().IsRegular() {
			err = errors.Join(err, os.Remove(filepath.Join(opts.Dir, f.Name())))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open cache %s: %w", opts.Dir, err)
	}
	return &Cache{dir: opts.Dir, full: opts.Full, sync: syncData}, nil
}

// Result is a loaded value and the version that it came from.
type Result[T any] struct {
	Value T
	// Fallback is true if Value is the previous version because the latest was unreadable, as explained by Reason. The
	// value may be older than one that the node has already acted on.
	Fallback bool
	Reason   string
}

// Save durably stores value and reports whether it had to write. name consists of at most 64 lowercase letters, digits
// and hyphens. If Save fails, the previous value remains.
func Save[T any](c *Cache, name string, value T) (written bool, err error) {
	path, err := c.path(name)
	if err != nil {
		return false, err
	}
	body, err := json.Marshal(value)
	if err != nil {
		return false, fmt.Errorf("save %s: %w", path, err)
	}
	if len(body) > maxBytes {
		return false, fmt.Errorf("save %s: %d bytes, the limit is %d: %w", path, len(body), maxBytes, ErrTooLarge)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var old T
	oldBody, err := c.read(path, &old)
	intact := err == nil
	oldBody = bytes.TrimRight(oldBody, " ")
	if intact && bytes.Equal(oldBody, body) {
		return false, nil
	}
	if intact {
		if done, err := c.overwrite(path, oldBody, body); err != nil {
			return false, fmt.Errorf("save %s: %w", path, err)
		} else if done {
			return true, nil
		}
	}
	data := padded(body, sizeFor(body))
	err = c.replace(path, data, intact)
	if errors.Is(err, unix.ENOSPC) && intact && os.Remove(path+prevSuffix) == nil {
		err = c.replace(path, data, intact) // retry in the space freed by the previous version
	}
	if err != nil {
		return false, fmt.Errorf("save %s: %w", path, err)
	}
	return true, nil
}

// Load returns the latest readable value, or ErrNotFound or ErrDamaged. A file written by a newer release yields a
// different error.
func Load[T any](c *Cache, name string) (Result[T], error) {
	path, err := c.path(name)
	if err != nil {
		return Result[T]{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var newest, prev T
	_, newestErr := c.read(path, &newest)
	if newestErr == nil {
		return Result[T]{Value: newest}, nil
	}
	_, prevErr := c.read(path+prevSuffix, &prev)
	switch {
	case prevErr == nil:
		return Result[T]{Value: prev, Fallback: true, Reason: newestErr.Error()}, nil
	case errors.Is(newestErr, fs.ErrNotExist) && errors.Is(prevErr, fs.ErrNotExist):
		return Result[T]{}, fmt.Errorf("load %s: %w", path, ErrNotFound)
	case errors.Is(newestErr, errNewer):
		return Result[T]{}, fmt.Errorf("load %s: %w", path, newestErr)
	}
	return Result[T]{}, fmt.Errorf("load %s: %w: newest: %w; previous: %w", path, ErrDamaged, newestErr, prevErr)
}

// Remove deletes a value and its previous version. A missing value is not an error.
func (c *Cache) Remove(name string) error {
	path, err := c.path(name)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Remove them in this order, so that the older version never remains alone.
	for _, p := range []string{path + prevSuffix, path} {
		if err := os.Remove(p); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove %s: %w", p, err)
		}
	}
	if err := SyncDir(c.dir); err != nil {
		return fmt.Errorf("remove %s: %w", path, err)
	}
	return nil
}

func (c *Cache) path(name string) (string, error) {
	bad := func(r rune) bool {
		letter := r >= 'a' && r <= 'z'
		digit := r >= '0' && r <= '9'
		return !letter && !digit && r != '-'
	}
	if name == "" || len(name) > maxNameBytes || strings.ContainsFunc(name, bad) {
		return "", fmt.Errorf("cache name %.80q: must be 1 to %d characters from a-z, 0-9 and -: %w",
			name, maxNameBytes, ErrInvalid)
	}
	return filepath.Join(c.dir, name), nil
}

// read decodes the file into value and returns the verified body.
func (c *Cache) read(path string, value any) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, int64(maxBytes+headBytes)+1))
	if err != nil {
		return nil, err
	}
	body, err := decode(data)
	if err == nil && len(body) > maxBytes {
		err = ErrTooLarge
	}
	if err == nil {
		err = json.Unmarshal(body, value)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return body, nil
}

// overwrite saves body in the existing files, which spares the file system's journal. It returns false if they are not
// suitable. The latest version is always in path, where older releases look for it, so the files cannot take turns: old
// must be durable as the previous version before a power cut can tear path.
func (c *Cache) overwrite(path string, old, body []byte) (done bool, err error) {
	latest, err := os.Stat(path)
	prev, prevErr := os.Stat(path + prevSuffix)
	fits := func(file fs.FileInfo, body []byte) bool {
		smallest := int64(headBytes + len(body))
		largest := int64(min(2*sizeFor(body), headBytes+maxBytes))
		return smallest <= file.Size() && file.Size() <= largest
	}
	if err != nil || prevErr != nil || os.SameFile(latest, prev) {
		return false, nil
	}
	if !fits(latest, body) || !fits(prev, old) {
		return false, nil
	}
	if c.full() != nil || c.write(path+prevSuffix, padded(old, int(prev.Size()))) != nil {
		return false, nil // a copy-on-write file system needs free space even for this
	}
	if err := c.write(path, padded(body, int(latest.Size()))); err != nil {
		return false, errors.Join(err, c.write(path, padded(old, int(latest.Size()))))
	}
	return true, nil
}

// write durably overwrites a file with data of the same size.
func (c *Cache) write(path string, data []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = c.sync(f)
	}
	return errors.Join(err, f.Close())
}

// replace writes data to path, keeping the old file as the previous version if it is intact. At least one of the two
// files is valid at all times.
func (c *Cache) replace(path string, data []byte, intact bool) error {
	if err := c.full(); err != nil {
		return err
	}
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(c.dir), renameio.WithStaticPermissions(0o600))
	if err != nil {
		return err
	}
	defer f.Cleanup() //nolint:errcheck // after a success there is nothing to clean up
	if _, err := f.Write(data); err != nil {
		return err
	}
	if intact {
		if err := f.Sync(); err != nil { // sync before the previous version is deleted
			return err
		}
		if err := keepPrevious(path); err != nil {
			return err
		}
	}
	if err := f.CloseAtomicallyReplace(); err != nil {
		return err
	}
	return SyncDir(c.dir)
}

func keepPrevious(path string) error {
	prev := path + prevSuffix
	if err := os.Remove(prev); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Link(path, prev); err != nil {
		return os.Rename(path, prev) // fallback for file systems without hard links
	}
	return nil
}

// SyncDir makes file creations, renames and removals in dir durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// A file consists of the line "piccolo-cache 1 <SHA-256 of the body, hex>" followed by the body: JSON,
// padded with spaces.
const (
	magic     = "piccolo-cache 1 "
	headBytes = len(magic) + 2*sha256.Size + 1
)

var (
	errNotOurs = errors.New("invalid cache file header")
	errNewer   = errors.New("written by a newer piccolo: install that release")
)

// sizeFor returns the size of a new file for body: whole blocks, with space to grow by an eighth.
func sizeFor(body []byte) int {
	const block = 4 << 10
	return min((headBytes+len(body)+len(body)/8+block-1)/block*block, headBytes+maxBytes)
}

// padded encodes body as a file of the given size.
func padded(body []byte, size int) []byte {
	return encode(slices.Concat(body, bytes.Repeat([]byte(" "), size-headBytes-len(body))))
}

func encode(body []byte) []byte {
	out := make([]byte, 0, headBytes+len(body))
	out = fmt.Appendf(out, "%s%x\n", magic, sha256.Sum256(body))
	return append(out, body...)
}

// decode returns the body, or an error if data differs in any way from what encode wrote.
func decode(data []byte) ([]byte, error) {
	version := 0
	prefix := data[:min(len(data), headBytes)]
	if _, err := fmt.Sscanf(string(prefix), "piccolo-cache %d ", &version); err == nil && version > 1 {
		return nil, errNewer
	}
	if len(data) < headBytes || !bytes.HasPrefix(data, []byte(magic)) {
		return nil, errNotOurs
	}
	body := data[headBytes:]
	if !bytes.Equal(data[:headBytes], encode(body)[:headBytes]) {
		return nil, errors.New("checksum does not match")
	}
	return body, nil
}
