package clusterbackup

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"filippo.io/age"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// MaxKeyFile is the maximum size of a recovery key file, in bytes. It allows for a recovery kit in UTF-16.
const MaxKeyFile = 64 << 10

// keyPrefix begins the line with the private key.
const keyPrefix = "AGE-SECRET-KEY-"

// Key is a recovery key, including the private key. Together with a bundle it gives full access to the cluster. Only
// Encode reveals the private key.
type Key struct {
	identity *age.X25519Identity
	// Cluster, ClusterID and Fingerprint identify the cluster whose bundles the key decrypts.
	Cluster, ClusterID, Fingerprint string
	Created                         time.Time
}

// NewKey generates a key for the cluster with the given CA fingerprint.
func NewKey(cluster, fingerprint string, now time.Time) (Key, error) {
	//lint:ignore SA1019 Masters of earlier releases encrypt backups only for X25519 keys.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return Key{}, fmt.Errorf("generate recovery key: %w", err)
	}
	k := Key{
		identity:    identity,
		Cluster:     cluster,
		ClusterID:   ClusterIDOf(fingerprint),
		Fingerprint: fingerprint,
		Created:     now.UTC().Truncate(time.Second),
	}
	if err := k.validate(); err != nil {
		return Key{}, fmt.Errorf("generate recovery key: %w", err)
	}
	return k, nil
}

func (k Key) validate() error {
	if err := topology.ValidateName(k.Cluster); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if !fingerprintPattern.MatchString(k.Fingerprint) || k.ClusterID != ClusterIDOf(k.Fingerprint) {
		return fmt.Errorf("fingerprint %.40q does not match cluster %.40q", k.Fingerprint, k.ClusterID)
	}
	return nil
}

// Recipient returns the public key.
func (k Key) Recipient() string {
	if k.identity == nil {
		return ""
	}
	return k.identity.Recipient().String()
}

// String describes the key by its public key.
func (k Key) String() string { return "recovery key " + k.Recipient() }

// GoString returns the same as String, so that no format verb reveals the private key.
func (k Key) GoString() string { return k.String() }

// LogValue returns the same as String, so that logs never contain the private key.
func (k Key) LogValue() slog.Value { return slog.StringValue(k.String()) }

// Encode returns the content of the key file: an age identity, preceded by comments that identify the cluster.
func (k Key) Encode() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# Recovery key of a Piccolo cluster. Anyone with this file and a backup has full\n"+
		"# access to the cluster. Backups cannot be decrypted without it. Keep it in two\n"+
		"# safe places outside the cluster.\n"+
		"# cluster: %s\n# cluster id: %s\n# fingerprint: %s\n# created: %s\n# public key: %s\n%s\n",
		k.Cluster, k.ClusterID, k.Fingerprint, k.Created.Format(time.RFC3339), k.Recipient(), k.identity)
	return b.Bytes()
}

var commentPattern = lean.Regexp(`^# ([a-z ]+): (\S+)$`)

// ParseKey parses the output of Encode. Its errors never include the content of the file.
func ParseKey(text []byte) (Key, error) {
	k, err := parseKey(text)
	if err != nil {
		return Key{}, fmt.Errorf("read recovery key: %w: %w", ErrBadKey, err)
	}
	return k, nil
}

func parseKey(text []byte) (k Key, err error) {
	if len(text) > MaxKeyFile {
		return k, fmt.Errorf("the file is larger than %d bytes", MaxKeyFile)
	}
	var public, created string
	comments := map[string]*string{
		"cluster":     &k.Cluster,
		"cluster id":  &k.ClusterID,
		"fingerprint": &k.Fingerprint,
		"public key":  &public,
		"created":     &created,
	}
	n := 0
	for line := range strings.Lines(textfile.Decode(string(text))) {
		n++
		line = strings.TrimSpace(line)
		switch {
		case line == "":
		case strings.HasPrefix(line, "#"):
			if m := commentPattern.FindStringSubmatch(line); m != nil && comments[m[1]] != nil {
				*comments[m[1]] = m[2]
			}
		case k.identity != nil:
			return Key{}, fmt.Errorf("line %d has a second key: the file must contain only one", n)
		default:
			k.identity, err = age.ParseX25519Identity(line)
			if err != nil && strings.HasPrefix(strings.ToUpper(line), keyPrefix) {
				return Key{}, fmt.Errorf("the key on line %d is mistyped or incomplete: "+
					"compare it with another copy (it has 74 characters, with no lowercase letters)", n)
			}
			if err != nil {
				return Key{}, fmt.Errorf("line %d is not a valid key: a key begins with AGE-SECRET-KEY-1", n)
			}
		}
	}
	switch {
	case k.identity == nil:
		return Key{}, errors.New("no key found in the file")
	case k.Cluster == "" || k.ClusterID == "" || k.Fingerprint == "":
		return Key{}, errors.New(`the lines "# cluster:", "# cluster id:" and "# fingerprint:" are required: ` +
			"use the whole file, not only the key")
	case public != "" && public != k.Recipient():
		return Key{}, errors.New("the public key does not match the private key")
	}
	if err := k.validate(); err != nil {
		return Key{}, fmt.Errorf("the comments that identify the cluster are invalid (%w): "+
			"compare them with another copy", err)
	}
	k.Created, _ = time.Parse(time.RFC3339, created)
	return k, nil
}

// CheckOverwrite returns an error if the named file is a recovery key, even a damaged one.
func CheckOverwrite(name string) error {
	if info, err := os.Stat(name); err != nil || !info.Mode().IsRegular() || info.Size() > MaxKeyFile {
		return nil
	}
	content, _ := os.ReadFile(name) // an unreadable file cannot be identified
	// An archive may contain a key, but also has NUL bytes.
	if text := textfile.Decode(string(content)); strings.Contains(text, keyPrefix) && !strings.Contains(text, "\x00") {
		return topology.Invalidf("refusing to overwrite %s, which is a recovery key: choose another file name", name)
	}
	return nil
}

// ValidateRecipient validates a public recovery key.
func ValidateRecipient(recipient string) error {
	if _, err := parseRecipient(recipient); err != nil {
		return fmt.Errorf("recipient %.80q: %w: a public key begins with age1", recipient, ErrBadKey)
	}
	return nil
}

// parseRecipient parses a public recovery key.
func parseRecipient(recipient string) (age.Recipient, error) {
	//lint:ignore SA1019 Every existing recovery key is an X25519 key.
	return age.ParseX25519Recipient(recipient)
}

// KeyHint says where to find the recovery key.
const KeyHint = "use --key FILE with the key or a recovery kit; `piccolo install` saved the key on its machine as " +
	"~/.config/piccolo/recovery-CLUSTER.key, and `piccolo init` as recovery.key next to admin.token"
