package backup

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"
	"time"

	"filippo.io/age"

	"piccolo.io/piccolo/topology"
)

// MaxKeyFile bounds a recovery key's file, in bytes.
const MaxKeyFile = 8 << 10

// Key is a recovery key, its secret half included: whoever has it and a bundle
// has the whole cluster. It never shows its secret but in Encode.
type Key struct {
	identity *age.X25519Identity
	// Cluster, ClusterID and Fingerprint are those of the one cluster whose
	// bundles it opens.
	Cluster, ClusterID, Fingerprint string
	Created                         time.Time
}

// NewKey draws a key for the cluster whose CA has this fingerprint.
func NewKey(cluster, fingerprint string, now time.Time) (Key, error) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return Key{}, fmt.Errorf("make recovery key: %w", err)
	}
	k := Key{identity: identity, Cluster: cluster, ClusterID: clusterIDOf(fingerprint), Fingerprint: fingerprint, Created: now.UTC().Truncate(time.Second)}
	if err := k.validate(); err != nil {
		return Key{}, fmt.Errorf("make recovery key: %w", err)
	}
	return k, nil
}

func (k Key) validate() error {
	if err := topology.ValidateName(k.Cluster); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	if !fingerprintPattern.MatchString(k.Fingerprint) || k.ClusterID != clusterIDOf(k.Fingerprint) {
		return fmt.Errorf("fingerprint %.40q is not that of cluster %.40q", k.Fingerprint, k.ClusterID)
	}
	return nil
}

// Recipient is the public half.
func (k Key) Recipient() string {
	if k.identity == nil {
		return ""
	}
	return k.identity.Recipient().String()
}

// String is the public half.
func (k Key) String() string { return "recovery key " + k.Recipient() }

// GoString is String, so that no format shows the secret.
func (k Key) GoString() string { return k.String() }

// LogValue is the public half.
func (k Key) LogValue() slog.Value { return slog.StringValue(k.String()) }

// Encode is the key's file: an identity as age writes it, under comments that
// say what it is and whose.
func (k Key) Encode() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, "# Recovery key of a Piccolo cluster. Whoever has this file and a backup has\n"+
		"# the whole cluster; without it no backup can be opened. Keep it in two safe\n"+
		"# places, neither of them a board of the cluster.\n"+
		"# cluster: %s\n# cluster id: %s\n# fingerprint: %s\n# created: %s\n# public key: %s\n%s\n",
		k.Cluster, k.ClusterID, k.Fingerprint, k.Created.Format(time.RFC3339), k.Recipient(), k.identity)
	return b.Bytes()
}

var commentPattern = regexp.MustCompile(`^# ([a-z ]+): (\S+)$`)

// ParseKey reads what Encode wrote. Its errors never show what is in the file.
func ParseKey(text []byte) (Key, error) {
	k, err := parseKey(text)
	if err != nil {
		return Key{}, fmt.Errorf("read recovery key: %w: %w", ErrBadKey, err)
	}
	return k, nil
}

func parseKey(text []byte) (k Key, err error) {
	if len(text) > MaxKeyFile {
		return k, fmt.Errorf("it is larger than %d bytes", MaxKeyFile)
	}
	public, said := "", map[string]*string{"cluster": &k.Cluster, "cluster id": &k.ClusterID, "fingerprint": &k.Fingerprint}
	said["public key"], said["created"] = &public, new(string)
	n := 0
	for line := range strings.Lines(string(text)) {
		n++
		line = strings.TrimSpace(line)
		switch {
		case line == "":
		case strings.HasPrefix(line, "#"):
			if m := commentPattern.FindStringSubmatch(line); m != nil && said[m[1]] != nil {
				*said[m[1]] = m[2]
			}
		case k.identity != nil:
			return Key{}, fmt.Errorf("line %d is a second key: one file holds one", n)
		default:
			if k.identity, err = age.ParseX25519Identity(line); err != nil {
				return Key{}, fmt.Errorf("line %d is no key, or was changed: it begins with AGE-SECRET-KEY-1", n)
			}
		}
	}
	switch {
	case k.identity == nil:
		return Key{}, errors.New("there is no line with a key in it")
	case public != "" && public != k.Recipient():
		return Key{}, errors.New("its lines do not belong together: the public key is another one's")
	}
	if err := k.validate(); err != nil {
		return Key{}, fmt.Errorf("the comments that name its cluster are needed too: %w", err)
	}
	k.Created, _ = time.Parse(time.RFC3339, *said["created"])
	return k, nil
}

// ValidateRecipient checks the public half of a recovery key.
func ValidateRecipient(recipient string) error {
	if _, err := age.ParseX25519Recipient(recipient); err != nil {
		return fmt.Errorf("recipient %.80q: %w: the public half begins with age1", recipient, ErrBadKey)
	}
	return nil
}
