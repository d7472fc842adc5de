package rules

import (
	"strings"

	"piccolo.io/piccolo/node/api"
)

// cannotResume reports whether a master before format 5 has refused a request for its ID.
func cannotResume(err error) bool {
	return err != nil && strings.HasPrefix(api.Classify(err).Message, `unknown parameter "id"`)
}
