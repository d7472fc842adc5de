package topology

import (
	"fmt"
	"regexp"
	"strings"
	"time"
)

// MaxNameLength and MaxLabelLength are the RFC 1123 limit for one hostname label, in bytes.
const (
	MaxNameLength  = 63
	MaxLabelLength = 63
	// MaxLabels is the maximum number of labels on a node.
	MaxLabels = 64
)

var (
	namePattern  = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?$`)
	labelPattern = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?$`)
)

// ValidateName checks that a node or cluster name is a lowercase RFC 1123 label: 1 to 63 bytes of a-z, 0-9 and '-',
// with no '-' at either end.
func ValidateName(name string) error {
	switch {
	case name == "":
		return fmt.Errorf("name is empty: use 1 to %d characters from a-z, 0-9 and '-'", MaxNameLength)
	case len(name) > MaxNameLength:
		return fmt.Errorf("name %q… is %d bytes long: at most %d are allowed", name[:16], len(name), MaxNameLength)
	case !namePattern.MatchString(name):
		return fmt.Errorf("invalid name %q: must contain only a-z, 0-9 and '-', "+
			"and start and end with a letter or digit", name)
	}
	return nil
}

// NameFrom derives a node name from a hostname by lowercasing its first label. The result may be invalid; check it with
// ValidateName.
func NameFrom(hostname string) string {
	first, _, _ := strings.Cut(strings.ToLower(hostname), ".")
	return first
}

// ValidateLabel checks one label. A key is a name of 1 to 63 letters, digits, '.', '_' and '-', with an optional prefix
// such as "example.com/". A value is empty or has the same form as a name. The rules match those of Kubernetes, so that
// labels are portable.
func ValidateLabel(key, value string) error {
	name := key
	if prefix, rest, ok := strings.Cut(key, "/"); ok {
		name = rest
		if len(prefix) > 253 || !labelPattern.MatchString(prefix) {
			return fmt.Errorf("label %q: the part before '/' is not a domain name", Shorten(key))
		}
	}
	if len(name) > MaxLabelLength || !labelPattern.MatchString(name) {
		return fmt.Errorf("label %q: key must be 1 to %d letters, digits, '.', '_' or '-', "+
			"and start and end with a letter or digit", Shorten(key), MaxLabelLength)
	}
	if value != "" && (len(value) > MaxLabelLength || !labelPattern.MatchString(value)) {
		return fmt.Errorf("label %s: invalid value %q: must be at most %d letters, digits, '.', '_' or '-', "+
			"and start and end with a letter or digit", key, Shorten(value), MaxLabelLength)
	}
	return nil
}

// ValidateLabels checks each label and the number of labels.
func ValidateLabels(labels map[string]string) error {
	if len(labels) > MaxLabels {
		return fmt.Errorf("too many labels (%d): the limit is %d", len(labels), MaxLabels)
	}
	for k, v := range labels {
		if err := ValidateLabel(k, v); err != nil {
			return err
		}
	}
	return nil
}

// Shorten truncates long user input for use in an error message.
func Shorten(s string) string {
	const most = 80
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most], "") + "…"
}

// Roughly formats a duration in a single unit, rounding down, such as "90s" or "3h".
func Roughly(d time.Duration) string {
	switch d = max(d, 0); {
	case d < 2*time.Minute:
		return fmt.Sprintf("%ds", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%dm", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh", d/time.Hour)
	}
	return fmt.Sprintf("%dd", d/(24*time.Hour))
}
