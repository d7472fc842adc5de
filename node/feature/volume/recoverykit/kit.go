package recoverykit

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

// Kit is a recovery kit.
type Kit struct {
	Key clusterbackup.Key
	// Target is the name of the backup target, and Config its address and credentials.
	Target string
	Config target.Config
	// Node is the name of the node that had a directory target.
	Node string
	// HostKey is the fingerprint of an SFTP server's key.
	HostKey string
}

const introduction = `# Recovery kit of the Piccolo cluster %s
#
# Keep this file in two safe places, away from the boards. Anyone who has it can read
# the backups and control the cluster.
#
# If all boards are lost, flash new ones with SSH enabled. Get the release of Piccolo
# that the cluster ran, or a newer one, and run this on your laptop:
#
#     piccolo restore THIS-FILE pi@BOARD1 pi@BOARD2 pi@BOARD3
#
`

const directoryNote = `# The backups are on a disk. Before you run the command, mount it on one of the new
# boards, so that the directory below exists there.
#
`

// privateKeyField is the only field that has a comment for each line of its value.
const privateKeyField = "target private key"

// field is a comment of the form "# NAME: VALUE".
type field struct {
	name  string
	value *string
}

func (k *Kit) fields() []field {
	return []field{
		{"target name", &k.Target},
		{"target url", &k.Config.URL},
		{"target node", &k.Node},
		{"target endpoint", &k.Config.Endpoint},
		{"target region", &k.Config.Region},
		{"target access key", &k.Config.AccessKey},
		{"target secret key", &k.Config.SecretKey},
		{"target host key", &k.HostKey},
		{"target password", &k.Config.Password},
		{privateKeyField, &k.Config.PrivateKey},
	}
}

// Encode returns the content of the kit's file.
func (k Kit) Encode() []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, introduction, k.Key.Cluster)
	if k.Config.Kind() == target.Directory {
		b.WriteString(directoryNote)
	}
	for _, f := range k.fields() {
		if *f.value == "" {
			continue
		}
		lines := []string{*f.value}
		if f.name == privateKeyField {
			lines = strings.FieldsFunc(*f.value, func(r rune) bool { return r == '\n' || r == '\r' })
		}
		for _, line := range lines {
			fmt.Fprintf(&b, "# %s: %s\n", f.name, quote(line))
		}
	}
	b.WriteString("#\n")
	b.Write(k.Key.Encode())
	return b.Bytes()
}

// quote quotes a value that an editor might change, such as one with a trailing space or an umlaut.
func quote(value string) string {
	quoted := strconv.QuoteToASCII(value)
	isPlain := quoted == `"`+value+`"` && strings.TrimSpace(value) == value
	if isPlain {
		return value
	}
	return quoted
}

// ErrOnlyKey means that a file is a recovery key, but not a kit.
var ErrOnlyKey = errors.New("it is only a recovery key, and names no backup target")

// Parse parses the output of Encode. Its errors quote no secret.
func Parse(text []byte) (k Kit, err error) {
	if k.Key, err = parseKey(text); err != nil {
		return Kit{}, err
	}
	number := 0
	for line := range strings.Lines(textfile.Decode(string(text))) {
		number++
		if err := k.parseLine(line); err != nil {
			return Kit{}, fmt.Errorf("line %d: %w", number, err)
		}
	}

	switch {
	case k.Target == "" && k.Config.URL == "":
		return Kit{}, ErrOnlyKey
	case topology.ValidateName(k.Target) != nil:
		return Kit{}, errors.New(`the line "# target name:" is missing or invalid`)
	case k.Config.Kind() == target.SFTP && k.HostKey == "":
		return Kit{}, errors.New(`the line "# target host key:" is missing`)
	}
	if err := k.Config.Validate(); err != nil {
		return Kit{}, err
	}
	return k, nil
}

// parseKey is clusterbackup.ParseKey for a file that may have lost its line breaks, as it does in a password field.
func parseKey(text []byte) (clusterbackup.Key, error) {
	plain := strings.TrimSpace(textfile.Decode(string(text)))
	isOneComment := strings.HasPrefix(plain, "#") && !strings.Contains(plain, "\n")
	if isOneComment && strings.Contains(plain, "AGE-SECRET-KEY-") {
		return clusterbackup.Key{}, api.Invalidf("the file with the recovery key has lost its line breaks: " +
			"start a new line before each `# ` and before AGE-SECRET-KEY")
	}
	return clusterbackup.ParseKey(text)
}

// parseLine sets the field that a line has, if any.
func (k *Kit) parseLine(line string) (err error) {
	name, value, _ := strings.Cut(strings.TrimLeft(line, "# \t"), ":")
	value = strings.TrimSpace(value)
	for _, f := range k.fields() {
		if f.name != name {
			continue
		}
		if strings.HasPrefix(value, `"`) {
			if value, err = strconv.Unquote(value); err != nil {
				return fmt.Errorf("the quotes of the %s are not valid", name)
			}
		}
		switch {
		case name == privateKeyField:
			*f.value += value + "\n"
		case *f.value != "":
			return fmt.Errorf("the %s appears twice", name)
		default:
			*f.value = value
		}
	}
	return nil
}

// Read reads the kit in a file.
func Read(file string) (Kit, error) {
	text, err := readSmall(file)
	if err != nil {
		return Kit{}, api.Invalidf("cannot read the recovery kit: %w", err)
	}
	k, err := Parse(text)
	if err != nil {
		return Kit{}, api.Invalidf("cannot use %s as a recovery kit: %w", file, err)
	}
	return k, nil
}

// ReadKey reads the recovery key in a file, which may be a kit.
func ReadKey(file string) (clusterbackup.Key, error) {
	text, err := readSmall(file)
	if err != nil {
		return clusterbackup.Key{}, api.Invalidf("cannot read the recovery key: %w", err)
	}
	return parseKey(text)
}

// readSmall reads no more of a file than is needed to see that it is too large for a key.
func readSmall(file string) ([]byte, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, clusterbackup.MaxKeyFile+1))
}
