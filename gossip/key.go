package gossip

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/hashicorp/memberlist"
)

const (
	// KeySize is the length of an AES-256 key in bytes.
	KeySize = 32
	// maxKeys limits the size of a keyring, because decrypting a packet may try every key.
	maxKeys = 8
	// maxKeyFile is the maximum size of a keyring file in bytes.
	maxKeyFile = 4096
)

// ErrExposed means that a keyring file is accessible to users other than its owner.
var ErrExposed = errors.New("keyring file is accessible to other users")

// Key is an AES-256 key. Formatting it prints only its fingerprint.
type Key [KeySize]byte

// NewKey returns a random key.
func NewKey() Key {
	var k Key
	_, _ = rand.Read(k[:]) // never returns an error
	return k
}

// Fingerprint returns the first 8 hex digits of the key's SHA-256, which identify the key without revealing it.
func (k Key) Fingerprint() string {
	sum := sha256.Sum256(k[:])
	return hex.EncodeToString(sum[:4])
}

// Format prints the fingerprint for every verb.
func (k Key) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "key:"+k.Fingerprint()) }

// MarshalText returns the fingerprint, so that a key cannot leak into JSON or logs.
func (k Key) MarshalText() ([]byte, error) { return []byte("key:" + k.Fingerprint()), nil }

// Keyring holds up to 8 distinct keys. Primary encrypts, and any key decrypts.
//
// To rotate keys, first add the new key to Others on every node. Then make it Primary on every node, with the old key
// in Others. Finally remove the old key.
type Keyring struct {
	Primary Key
	Others  []Key
}

// Validate checks that the keyring has at most 8 keys, and that none is zero or a duplicate.
func (r Keyring) Validate() error {
	keys := r.keys()
	if len(keys) > maxKeys {
		return fmt.Errorf("%w number of keys (%d): the limit is %d", ErrInvalid, len(keys), maxKeys)
	}
	for i, k := range keys {
		if k == (Key{}) {
			return fmt.Errorf("%w: key %d is empty", ErrInvalid, i+1)
		}
		if slices.Contains(keys[:i], k) {
			return fmt.Errorf("%w: key %d is a duplicate", ErrInvalid, i+1)
		}
	}
	return nil
}

// Equal reports whether both have the same keys in the same order.
func (r Keyring) Equal(o Keyring) bool { return slices.Equal(r.keys(), o.keys()) }

func (r Keyring) keys() []Key { return append([]Key{r.Primary}, r.Others...) }

// Encode returns the text form that is used in files and on the wire: one base64 key per line, primary first.
func (r Keyring) Encode() []byte {
	var b []byte
	for _, k := range r.keys() {
		b = append(base64.StdEncoding.AppendEncode(b, k[:]), '\n')
	}
	return b
}

// ParseKeyring parses the output of Encode, ignoring empty lines and lines that start with #. Errors include the line
// number but never the line's content.
func ParseKeyring(text []byte) (Keyring, error) {
	if len(text) > maxKeyFile {
		return Keyring{}, fmt.Errorf("parse keyring: %w: longer than %d bytes", ErrInvalid, maxKeyFile)
	}
	var keys []Key
	s := bufio.NewScanner(bytes.NewReader(text))
	for n := 1; s.Scan(); n++ {
		line := bytes.TrimSpace(s.Bytes())
		if len(line) == 0 || line[0] == '#' {
			continue
		}
		raw, err := base64.StdEncoding.Strict().DecodeString(string(line))
		if err != nil || len(raw) != KeySize {
			return Keyring{}, fmt.Errorf("parse keyring: line %d: %w: must be %d bytes in base64",
				n, ErrInvalid, KeySize)
		}
		keys = append(keys, Key(raw))
	}
	if len(keys) == 0 {
		return Keyring{}, fmt.Errorf("parse keyring: %w: no keys found", ErrInvalid)
	}
	r := Keyring{Primary: keys[0], Others: keys[1:]}
	if err := r.Validate(); err != nil {
		return Keyring{}, fmt.Errorf("parse keyring: %w", err)
	}
	return r, nil
}

// LoadKeyring reads a keyring from a regular file. It returns [ErrExposed] if the file has any group or other
// permissions, because the keys must then be considered compromised.
func LoadKeyring(path string) (Keyring, error) {
	f, err := os.Open(path)
	if err != nil {
		return Keyring{}, fmt.Errorf("load gossip keyring: %w", err)
	}
	defer func() { _ = f.Close() }()
	info, err := f.Stat()
	if err != nil {
		return Keyring{}, fmt.Errorf("load gossip keyring %s: %w", path, err)
	}
	if !info.Mode().IsRegular() {
		return Keyring{}, fmt.Errorf("load gossip keyring %s: %w: not a regular file", path, ErrInvalid)
	}
	if m := info.Mode().Perm(); m&0o077 != 0 {
		return Keyring{}, fmt.Errorf("load gossip keyring %s: %w: mode is %#o; run chmod 600 on it, and "+
			"rotate the key if another user may have read it", path, ErrExposed, m)
	}
	text, err := io.ReadAll(io.LimitReader(f, maxKeyFile+1))
	if err != nil {
		return Keyring{}, fmt.Errorf("load gossip keyring %s: %w", path, err)
	}
	r, err := ParseKeyring(text)
	if err != nil {
		return Keyring{}, fmt.Errorf("load gossip keyring %s: %w", path, err)
	}
	return r, nil
}

// install updates a live memberlist keyring to contain exactly the keys of r, in order.
//
// memberlist's RemoveKey shifts a slice that readers iterate without a lock, so only removing the last key is safe.
// install therefore moves the keys to keep to the front and removes the rest from the end.
func (r Keyring) install(ring *memberlist.Keyring) error {
	keep := r.keys()
	for _, k := range keep {
		if err := ring.AddKey(bytes.Clone(k[:])); err != nil {
			return fmt.Errorf("add %v: %w", k, err)
		}
	}
	for _, k := range slices.Backward(keep) {
		if err := ring.UseKey(k[:]); err != nil {
			return fmt.Errorf("use %v: %w", k, err)
		}
	}
	for all := ring.GetKeys(); len(all) > len(keep); all = ring.GetKeys() {
		if err := ring.RemoveKey(all[len(all)-1]); err != nil {
			return fmt.Errorf("remove an old key: %w", err)
		}
	}
	return nil
}
