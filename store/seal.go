package store

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology/deflate"
)

const (
	keyBytes   = 32 // AES-256
	keyIDBytes = 4
	// A sealed value is: magic, key id, nonce (12 bytes), ciphertext, tag (16 bytes).
	sealMagic = "PS\x01"
	sealHead  = len(sealMagic) + keyIDBytes
)

type keyID [keyIDBytes]byte

func (id keyID) String() string { return hex.EncodeToString(id[:]) }

// Sealer encrypts values with AES-256-GCM. It encrypts with its newest key and decrypts with any of its keys, and never
// exposes them. It is safe for concurrent use.
type Sealer struct {
	path   string // key file path; empty if there is none
	newest keyID
	keys   map[keyID]cipher.AEAD
	// secrets are the raw keys, oldest first.
	secrets [][]byte
}

// newSealer expects keys in order from oldest to newest.
func newSealer(path string, keys [][]byte) (*Sealer, error) {
	s := &Sealer{path: path, keys: make(map[keyID]cipher.AEAD, len(keys)), secrets: keys}
	for _, key := range keys {
		block, err := aes.NewCipher(key)
		if err != nil {
			return nil, err
		}
		aead, err := cipher.NewGCMWithRandomNonce(block)
		if err != nil {
			return nil, err
		}
		s.newest = idOf(key)
		if _, dup := s.keys[s.newest]; dup {
			return nil, fmt.Errorf("key %s is listed twice", s.newest)
		}
		s.keys[s.newest] = aead
	}
	if len(s.keys) == 0 {
		return nil, fmt.Errorf("no keys")
	}
	return s, nil
}

// Derive returns a Sealer for data that leaves the store. Its keys are derived from those of s and do not reveal them.
func (s *Sealer) Derive(purpose string) (*Sealer, error) {
	keys := make([][]byte, len(s.secrets))
	for i, secret := range s.secrets {
		var err error
		if keys[i], err = hkdf.Key(sha256.New, secret, nil, "piccolo "+purpose, len(secret)); err != nil {
			return nil, err
		}
	}
	return newSealer(s.path, keys)
}

// idOf returns an identifier for key that does not reveal it.
func idOf(key []byte) keyID {
	sum := sha256.Sum256(append([]byte("piccolo store key id\x00"), key...))
	return keyID(sum[:])
}

// Seal encrypts plain. context binds the result to its storage location and must also be passed to Open.
func (s *Sealer) Seal(context, plain []byte) []byte {
	aead := s.keys[s.newest]
	out := make([]byte, 0, sealHead+len(plain)+aead.Overhead())
	out = append(out, sealMagic...)
	out = append(out, s.newest[:]...)
	return aead.Seal(out, nil, plain, additional(out, context))
}

// Open decrypts the output of Seal. It returns ErrUnreadable if the data was altered or context differs.
func (s *Sealer) Open(context, sealed []byte) ([]byte, error) {
	if !isSealed(sealed) {
		return nil, fmt.Errorf("not an encrypted value: %w", ErrUnreadable)
	}
	id := keyID(sealed[len(sealMagic):])
	aead, ok := s.keys[id]
	if !ok {
		return nil, fmt.Errorf("encrypted with key %s, which is not in the key file %s: %w", id, s.path, ErrUnreadable)
	}
	plain, err := aead.Open(nil, nil, sealed[sealHead:], additional(sealed[:sealHead], context))
	if err != nil {
		return nil, fmt.Errorf("cannot decrypt with key %s: value is damaged or was moved from another record: %w",
			id, ErrUnreadable)
	}
	return plain, nil
}

func isSealed(b []byte) bool { return len(b) >= sealHead && bytes.HasPrefix(b, []byte(sealMagic)) }

// additional returns the AEAD additional data: the header and the context.
func additional(head, context []byte) []byte {
	return append(bytes.Clone(head[:sealHead]), context...)
}

// String describes s without its keys, so that they never appear in logs or errors.
func (s *Sealer) String() string {
	return fmt.Sprintf("sealer(key %s, %d in all)", s.newest, len(s.keys))
}

// GoString returns the same text as String.
func (s *Sealer) GoString() string { return s.String() }

// LogValue returns the result of String as a slog.Value.
func (s *Sealer) LogValue() slog.Value { return slog.StringValue(s.String()) }

const (
	keyFilePrefix  = "key1 " // one line "key1 <64 hex digits>" per key, newest last
	keyFileComment = "# Piccolo: the store's encryption keys, oldest first. The last key encrypts new data.\n" +
		"# The store cannot be read without this file. Keep a copy in a safe place.\n"
	maxKeyFileBytes = 64 << 10
	maxKeys         = 256
)

// CreateKeyFile creates a key file with mode 0600 and one random key. It never overwrites an existing file, because a
// store is unreadable without its keys.
func CreateKeyFile(path string) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		err = ErrExists
	case errors.Is(err, fs.ErrNotExist):
		err = writeNewKey(path)
	}
	if err != nil {
		return fmt.Errorf("create key file %s: %w", path, err)
	}
	return nil
}

// LoadKeyFile returns a Sealer for the keys in path. The last key encrypts; older keys only decrypt. It returns
// ErrKeyFile if the file is missing, malformed, or accessible to users other than its owner.
func LoadKeyFile(path string) (*Sealer, error) {
	keys, err := readKeys(path)
	if err != nil {
		return nil, fmt.Errorf("load key file %s: %w", path, err)
	}
	s, err := newSealer(path, keys)
	if err != nil {
		return nil, fmt.Errorf("load key file %s: %w: %w", path, err, ErrKeyFile)
	}
	return s, nil
}

func readKeys(path string) ([][]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrKeyFile)
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("not a regular file: %w", ErrKeyFile)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return nil, fmt.Errorf("file is accessible to other users (mode %04o); "+
			"if no one else has read it, run: chmod 600 %s: %w", mode, path, ErrKeyFile)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxKeyFileBytes+1))
	if err != nil {
		return nil, err
	}
	return parseKeys(text)
}

// parseKeys never includes file contents in its errors.
func parseKeys(text []byte) ([][]byte, error) {
	if len(text) > maxKeyFileBytes {
		return nil, fmt.Errorf("file is larger than %d bytes: %w", maxKeyFileBytes, ErrKeyFile)
	}
	var keys [][]byte
	n := 0
	for line := range strings.Lines(string(text)) {
		n++
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		digits, ok := strings.CutPrefix(line, keyFilePrefix)
		key, err := hex.DecodeString(digits)
		if !ok || err != nil || len(key) != keyBytes {
			return nil, fmt.Errorf("line %d must be %q followed by %d hex digits: %w",
				n, strings.TrimSpace(keyFilePrefix), 2*keyBytes, ErrKeyFile)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("file has %d keys, must have between 1 and %d: %w", len(keys), maxKeys, ErrKeyFile)
	}
	return keys, nil
}

func writeNewKey(path string) error {
	key := make([]byte, keyBytes)
	rand.Read(key) //nolint:errcheck // never fails: crypto/rand ends the process instead
	text := fmt.Appendf(nil, "%s%s%x\n", keyFileComment, keyFilePrefix, key)
	dir := filepath.Dir(path)
	private := renameio.WithStaticPermissions(0o600)
	if err := renameio.WriteFile(path, text, 0, renameio.WithTempDir(dir), private); err != nil {
		return err
	}
	return cache.SyncDir(dir)
}

// envelopeVersion is incremented when the envelope format changes, but not when a value's JSON does.
const envelopeVersion = 1

// envelope is the plaintext of a sealed value. Kind prevents a value from being decoded as the wrong type.
type envelope struct {
	V    int             `json:"v"`
	Kind string          `json:"kind"`
	Data json.RawMessage `json:"data"`
	// Compressed is more JSON, which is decoded into the value after Data.
	Compressed []byte `json:"compressed,omitempty"`
}

const (
	// compressedField follows the data in an envelope. compressAbove is the size from which that is worthwhile.
	compressedField = `,"compressed":"`
	compressAbove   = 1024
)

// encodeCompressed returns the envelope's JSON from its data on. It returns nil if that would save less than a tenth,
// and for a value that may be too large, so that every record also fits uncompressed.
func encodeCompressed(value any, split func(any) (any, [][]byte)) []byte {
	if split == nil {
		return nil
	}
	rest, parts := split(value)
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	if size <= compressAbove {
		return nil
	}
	data, err := encodeData(rest)
	if size += len(data); err != nil || size > MaxValueBytes {
		return nil
	}
	data = base64.StdEncoding.AppendEncode(append(data, compressedField...), deflate.Parts(parts))
	if len(data) > size-size/10 {
		return nil
	}
	return append(data, '"')
}

// encodeData returns the JSON of value, which is also used to detect changes.
func encodeData(value any) ([]byte, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	if len(data) > MaxValueBytes {
		return nil, fmt.Errorf("value is %d bytes as JSON, the limit is %d: %w", len(data), MaxValueBytes, ErrTooLarge)
	}
	return data, nil
}

// keepUnknown returns after, the JSON of a modified value, merged with the fields of before that this release does not
// know. Those are the fields missing from known, which is before as re-encoded by this release. Known fields omitted as
// empty are kept too, which is harmless. Values that are not JSON objects are returned unchanged.
func keepUnknown(before, known, after json.RawMessage) any {
	var fields, ours, changed map[string]json.RawMessage
	if json.Unmarshal(before, &fields) != nil ||
		json.Unmarshal(known, &ours) != nil ||
		json.Unmarshal(after, &changed) != nil {
		return after
	}
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool {
		_, ok := ours[name]
		return ok
	})
	if len(fields) == 0 || changed == nil {
		return after
	}
	maps.Copy(fields, changed)
	return fields
}

// envelopeStart returns an envelope's JSON up to its data. A valid kind needs no escaping. Package json would scan the
// data again for the envelope, which costs as much as encoding or decoding the value.
func envelopeStart(kind string) []byte {
	return fmt.Appendf(nil, `{"v":%d,"kind":"%s","data":`, envelopeVersion, kind)
}

// sealData wraps the result of encodeData in an envelope and seals it for fullKey.
func sealData(s *Sealer, fullKey, kind string, data []byte) []byte {
	return s.Seal([]byte(fullKey), slices.Concat(envelopeStart(kind), data, []byte("}")))
}

// sealRecord combines encodeData and sealData.
func sealRecord(s *Sealer, fullKey, kind string, value any) ([]byte, error) {
	data, err := encodeData(value)
	if err != nil {
		return nil, err
	}
	return sealData(s, fullKey, kind, data), nil
}

func decodeEnvelope(kind string, plain []byte) (envelope, error) {
	var e envelope
	if err := json.Unmarshal(plain, &e); err != nil {
		return e, fmt.Errorf("envelope: %w: %w", err, ErrUnreadable)
	}
	if e.V != envelopeVersion {
		return e, fmt.Errorf("envelope has version %d, but this release reads version %d "+
			"(it may have been written by a newer piccolo): %w",
			e.V, envelopeVersion, ErrUnreadable)
	}
	if e.Kind != kind {
		return e, fmt.Errorf("record has kind %q, expected %q: %w", e.Kind, kind, ErrUnreadable)
	}
	if len(e.Data) == 0 {
		return e, fmt.Errorf("envelope is empty: %w", ErrUnreadable)
	}
	return e, nil
}

// decodeRecord decrypts and decodes a sealed value, and also returns its JSON.
func decodeRecord[T any](s *Sealer, fullKey, kind string, sealed []byte) (value T, data json.RawMessage, err error) {
	if data, err = decodeInto(&value, s, fullKey, kind, sealed); err != nil {
		var zero T
		return zero, nil, err
	}
	return value, data, nil
}

// decodeInto is like decodeRecord for a pointer to the value, which is undefined after an error. data lacks the part
// that was compressed.
func decodeInto(value any, s *Sealer, fullKey, kind string, sealed []byte) (data json.RawMessage, err error) {
	plain, err := s.Open([]byte(fullKey), sealed)
	if rest, ok := bytes.CutPrefix(plain, envelopeStart(kind)); ok && err == nil {
		if data, ok = bytes.CutSuffix(rest, []byte("}")); ok && json.Unmarshal(data, value) == nil {
			return data, nil
		}
	}
	var e envelope
	if err == nil { // an envelope in another form, or an error to explain
		e, err = decodeEnvelope(kind, plain)
	}
	if err == nil {
		if err = e.decode(value); err != nil {
			err = fmt.Errorf("%w: %w", err, ErrUnreadable)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read record %s: %w", fullKey, err)
	}
	return e.Data, nil
}

func (e envelope) decode(value any) error {
	if err := json.Unmarshal(e.Data, value); err != nil || e.Compressed == nil {
		return err
	}
	more, err := deflate.Expand(e.Compressed)
	if err != nil {
		return err
	}
	return json.Unmarshal(more, value)
}
