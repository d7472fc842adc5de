package textfile

import (
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns content as UTF-8. A byte order mark, which may select UTF-16, is removed. Content without one is
// returned unchanged.
func Decode[T string | []byte](content T) T {
	// Invalid UTF-16 is replaced, not rejected.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), []byte(content))
	return T(text)
}
