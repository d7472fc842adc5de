package alerts

import (
	"regexp"

	"piccolo.io/piccolo/node/api"
)

// legacyField returns the field path that begins an error from a master of format 2 or older, or "".
func legacyField(e *api.Error) string {
	return regexp.MustCompile(`^[a-z]+(\[\d+\]|\.[a-z]+)*: `).FindString(e.Message)
}
