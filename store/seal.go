package store

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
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
	"strings"

	"github.com/google/renameio/v2"

	"piccolo.io/piccolo/store/cache"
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

// Sealer encrypts values with AES-256-GCM. It holds several keys: the newest one
// seals, all of them open. It never shows its keys. Safe for concurrent use.
type Sealer struct {
	path   string // of the key file; empty if there is none
	newest keyID
	keys   map[keyID]cipher.AEAD
	// secrets are the keys themselves, from the oldest to the newest.
	secrets [][]byte
}

// newSealer takes the keys from the oldest to the newest.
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
		return nil, fmt.Errorf("no key in it")
	}
	return s, nil
}

// Derive returns a Sealer for what leaves the store. Its keys follow from these, and tell nothing about them.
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

// idOf names a key without telling anything about it.
func idOf(key []byte) (id keyID) {
	sum := sha256.Sum256(append([]byte("piccolo store key id\x00"), key...))
	copy(id[:], sum[:])
	return id
}

// Seal encrypts plain. The same context must be given to Open: it binds the
// sealed value to the place where it lies.
func (s *Sealer) Seal(context, plain []byte) []byte {
	aead := s.keys[s.newest]
	out := make([]byte, 0, sealHead+len(plain)+aead.Overhead())
	out = append(out, sealMagic...)
	out = append(out, s.newest[:]...)
	return aead.Seal(out, nil, plain, additional(out, context))
}

// Open decrypts what Seal made, and fails with ErrUnreadable if a single bit of
// it, or its context, is another one.
func (s *Sealer) Open(context, sealed []byte) ([]byte, error) {
	if len(sealed) < sealHead || !bytes.HasPrefix(sealed, []byte(sealMagic)) {
		return nil, fmt.Errorf("not a sealed value: %w", ErrUnreadable)
	}
	var id keyID
	copy(id[:], sealed[len(sealMagic):])
	aead, ok := s.keys[id]
	if !ok {
		return nil, fmt.Errorf("sealed with key %s, which is not in the key file %s: %w", id, s.path, ErrUnreadable)
	}
	plain, err := aead.Open(nil, nil, sealed[sealHead:], additional(sealed[:sealHead], context))
	if err != nil {
		return nil, fmt.Errorf("seal of key %s does not match: damaged or moved from another record: %w", id, ErrUnreadable)
	}
	return plain, nil
}

// additional is what a seal covers beside the value: its own head and the context.
func additional(head, context []byte) []byte {
	return append(bytes.Clone(head[:sealHead]), context...)
}

// String, GoString and LogValue keep the keys out of every log and error.
func (s *Sealer) String() string {
	return fmt.Sprintf("sealer(key %s, %d in all)", s.newest, len(s.keys))
}

// GoString is String.
func (s *Sealer) GoString() string { return s.String() }

// LogValue is String as a slog.Value.
func (s *Sealer) LogValue() slog.Value { return slog.StringValue(s.String()) }

const (
	keyFilePrefix   = "key1 " // one line "key1 <64 hex digits>" for each key, the newest last
	keyFileComment  = "# Piccolo: the keys that the store is sealed with, the newest last: it seals.\n# Without this file nothing in the store can be read. Keep a copy in a safe place.\n"
	maxKeyFileBytes = 64 << 10
	maxKeys         = 256
)

// CreateKeyFile makes a key file with one new random key, mode 0600. It refuses
// to touch a file that is there: without its keys a store is lost.
func CreateKeyFile(path string) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("create key file %s: it is there already: %w", path, ErrExists)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("create key file %s: %w", path, err)
	}
	if err := writeKeys(path, [][]byte{newKey()}); err != nil {
		return fmt.Errorf("create key file %s: %w", path, err)
	}
	return nil
}

// LoadKeyFile reads the keys. The newest, which is the last, seals; the older ones
// still open what they have sealed. It fails with ErrKeyFile if the file is missing,
// malformed, or readable by anybody but its owner, and says how to mend it.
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

func newKey() []byte {
	key := make([]byte, keyBytes)
	rand.Read(key) //nolint:errcheck // never fails: crypto/rand ends the process instead
	return key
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
		return nil, fmt.Errorf("it is not a regular file: %w", ErrKeyFile)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return nil, fmt.Errorf("others can use it (mode %04o); if nobody has read it, run: chmod 600 %s: %w", mode, path, ErrKeyFile)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxKeyFileBytes+1))
	if err != nil {
		return nil, err
	}
	return parseKeys(text)
}

// parseKeys never repeats a line of the file in its errors.
func parseKeys(text []byte) ([][]byte, error) {
	if len(text) > maxKeyFileBytes {
		return nil, fmt.Errorf("it is larger than %d bytes: %w", maxKeyFileBytes, ErrKeyFile)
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
			return nil, fmt.Errorf("line %d is not %q and %d hex digits: %w", n, strings.TrimSpace(keyFilePrefix), 2*keyBytes, ErrKeyFile)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("it holds %d keys, want 1 to %d: %w", len(keys), maxKeys, ErrKeyFile)
	}
	return keys, nil
}

func writeKeys(path string, keys [][]byte) error {
	var text bytes.Buffer
	text.WriteString(keyFileComment)
	for _, key := range keys {
		fmt.Fprintf(&text, "%s%x\n", keyFilePrefix, key)
	}
	dir := filepath.Dir(path)
	if err := renameio.WriteFile(path, text.Bytes(), 0, renameio.WithTempDir(dir), renameio.WithStaticPermissions(0o600)); err != nil {
		return err
	}
	return cache.SyncDir(dir)
}

// envelopeVersion is raised when the shape of the envelope changes, not when a
// type's own JSON does.
const envelopeVersion = 1

// envelope is what lies under the seal. Kind keeps a value of one type from
// being read as another one.
type envelope struct {
	V    int             `json:"v"`
	Kind string          `json:"kind"`
	Data json.RawMessage `json:"data"`
}

// encodeData is the JSON that decides whether a value has changed.
func encodeData(value any) ([]byte, error) {
	data, err := json.Marshal(value)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", err, ErrInvalid)
	}
	if len(data) > MaxValueBytes {
		return nil, fmt.Errorf("value has %d bytes of JSON, at most %d: %w", len(data), MaxValueBytes, ErrTooLarge)
	}
	return data, nil
}

// keepUnknown returns what to write for after, the JSON of a changed value: together
// with the fields of before that this program does not know. Those are missing in
// known, which is before as this program writes it. So is a known field that was
// empty, and keeping that one changes nothing. Only JSON objects have fields.
func keepUnknown(before, known, after json.RawMessage) any {
	var fields, ours, changed map[string]json.RawMessage
	if json.Unmarshal(before, &fields) != nil || json.Unmarshal(known, &ours) != nil || json.Unmarshal(after, &changed) != nil {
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

// sealData wraps and seals data for the place fullKey.
func sealData(s *Sealer, fullKey, kind string, data []byte) ([]byte, error) {
	plain, err := json.Marshal(envelope{V: envelopeVersion, Kind: kind, Data: data})
	if err != nil {
		return nil, err
	}
	return s.Seal([]byte(fullKey), plain), nil
}

// sealRecord is encodeData and sealData.
func sealRecord(s *Sealer, fullKey, kind string, value any) ([]byte, error) {
	data, err := encodeData(value)
	if err != nil {
		return nil, err
	}
	return sealData(s, fullKey, kind, data)
}

// openData is the reverse of sealData.
func openData(s *Sealer, fullKey, kind string, sealed []byte) (json.RawMessage, error) {
	plain, err := s.Open([]byte(fullKey), sealed)
	if err != nil {
		return nil, err
	}
	return decodeEnvelope(kind, plain)
}

func decodeEnvelope(kind string, plain []byte) (json.RawMessage, error) {
	var e envelope
	if err := json.Unmarshal(plain, &e); err != nil {
		return nil, fmt.Errorf("envelope: %w: %w", err, ErrUnreadable)
	}
	if e.V != envelopeVersion {
		return nil, fmt.Errorf("envelope has version %d, this program reads version %d (written by a newer piccolo?): %w",
			e.V, envelopeVersion, ErrUnreadable)
	}
	if e.Kind != kind {
		return nil, fmt.Errorf("it is a %q, not a %q: %w", e.Kind, kind, ErrUnreadable)
	}
	if len(e.Data) == 0 {
		return nil, fmt.Errorf("envelope is empty: %w", ErrUnreadable)
	}
	return e.Data, nil
}

// decodeRecord opens a sealed value into a T and returns its JSON too.
func decodeRecord[T any](s *Sealer, fullKey, kind string, sealed []byte) (value T, data json.RawMessage, err error) {
	data, err = openData(s, fullKey, kind, sealed)
	if err == nil {
		if jsonErr := json.Unmarshal(data, &value); jsonErr != nil {
			err = fmt.Errorf("%w: %w", jsonErr, ErrUnreadable)
		}
	}
	if err != nil {
		var zero T
		return zero, nil, fmt.Errorf("read record %s: %w", fullKey, err)
	}
	return value, data, nil
}
