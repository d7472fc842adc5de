package transfer

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"piccolo.io/piccolo/node/api"
)

// maxName limits the length of a path.
const maxName = 4096

// CleanPath returns the shortest form of a path in a volume, such as "a/b" for "/a/b/". The volume's top is ".".
func CleanPath(name string) (string, error) {
	parts := strings.Split(name, "/")
	if slices.Contains(parts, "..") || strings.ContainsRune(name, 0) {
		return "", api.Invalidf("invalid path %.200q: it must stay inside the volume", name).
			WithHint("write it from the top of the volume, without `..`")
	}
	if len(name) > maxName {
		return "", api.Invalidf("invalid path %.200q: the limit is %d bytes", name, maxName)
	}
	return path.Clean("./" + name), nil
}

// Below reports whether name is dir or is inside it. Both are results of CleanPath.
func Below(name, dir string) bool { return dir == "." || strings.HasPrefix(name+"/", dir+"/") }

// EscapePath returns a path as valid UTF-8, which JSON requires. Any other byte is written as \xNN, and so is a backslash
// that would otherwise begin such an escape.
func EscapePath(name string) string {
	var escaped []byte
	for name != "" {
		r, size := utf8.DecodeRuneInString(name)
		invalid := r == utf8.RuneError && size == 1
		if _, ambiguous := leadingEscape(name); invalid || ambiguous {
			escaped = fmt.Appendf(escaped, `\x%02x`, name[0])
		} else {
			escaped = append(escaped, name[:size]...)
		}
		name = name[size:]
	}
	return string(escaped)
}

// UnescapePath is the inverse of EscapePath.
func UnescapePath(text string) string {
	var name []byte
	for text != "" {
		if b, found := leadingEscape(text); found {
			name = append(name, b)
			text = text[escapeLength:]
		} else {
			name = append(name, text[0])
			text = text[1:]
		}
	}
	return string(name)
}

const escapeLength = len(`\xNN`)

// leadingEscape returns the byte whose escape begins text. Only a backslash and the bytes that are not ASCII have one,
// so the \x2d in the name of a systemd unit stands for itself.
func leadingEscape(text string) (b byte, found bool) {
	if len(text) < escapeLength || !strings.HasPrefix(text, `\x`) {
		return 0, false
	}
	code, err := strconv.ParseUint(text[2:escapeLength], 16, 8)
	return byte(code), err == nil && (code == '\\' || code >= utf8.RuneSelf)
}

// Path is a result of CleanPath that keeps all its bytes in JSON.
type Path string

// MarshalText calls EscapePath.
func (p Path) MarshalText() ([]byte, error) { return []byte(EscapePath(string(p))), nil }

// UnmarshalText calls UnescapePath.
func (p *Path) UnmarshalText(text []byte) error {
	*p = Path(UnescapePath(string(text)))
	return nil
}
