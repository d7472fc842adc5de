package transfer

import (
	"path/filepath"
	"slices"
	"strings"
)

// A staging directory and the replaced contents are named after their place, followed by one of these
// and an ID or time.
const (
	newSuffix = ".piccolo-new-"
	oldSuffix = ".piccolo-old-"
)

// LastWholeCopy returns the newest of Kept that has all files of the place, or "". The others have only what a delivery
// has removed, or what the restore of one path has replaced.
func (u Usage) LastWholeCopy() string {
	for _, dir := range slices.Backward(u.Kept) {
		if !strings.HasSuffix(dir, removedSuffix) && !strings.HasSuffix(dir, patchedSuffix) {
			return dir
		}
	}
	return ""
}

// siblings returns the paths that consist of path, suffix and any text, in sorted order.
func siblings(path, suffix string) []string {
	quoted := strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(path)
	found, _ := filepath.Glob(quoted + suffix + "*") // the pattern is valid
	return found
}
