package transfer

import (
	"path/filepath"
	"strings"
)

// A staging directory and the replaced contents are named after their place, followed by one of these
// and an ID or time.
const (
	newSuffix = ".piccolo-new-"
	oldSuffix = ".piccolo-old-"
)

// siblings returns the paths that consist of path, suffix and any text, in sorted order.
func siblings(path, suffix string) []string {
	quoted := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(path)
	found, _ := filepath.Glob(quoted + suffix + "*") // the pattern is valid
	return found
}
