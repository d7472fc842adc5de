package transfer

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// nextOldCopy returns an unused path for the files that a delivery removes. RemovedFiles lists it last.
func (p *project) nextOldCopy() string {
	highest := 0
	for _, dir := range RemovedFiles(p.path) {
		digits := strings.TrimSuffix(strings.TrimPrefix(dir, p.path+oldSuffix), removedSuffix)
		number, _ := strconv.Atoi(digits) // 0 on error
		highest = max(highest, number)
	}
	return fmt.Sprintf("%s%s%06d%s", p.path, oldSuffix, highest+1, removedSuffix)
}

// hasFile reports whether dir has a file whose relative path matches, or cannot be read completely.
func hasFile(dir string, match func(name string) bool) bool {
	err := filepath.WalkDir(dir, func(file string, d fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, file) // file is below dir
		if err == nil && !d.IsDir() && match(name) {
			return fs.ErrExist
		}
		return err
	})
	return err != nil && !os.IsNotExist(err)
}

// dropEmptyOldCopies deletes the old copies whose files have all returned, as after a rollback.
func (p *project) dropEmptyOldCopies() {
	for _, dir := range RemovedFiles(p.path) {
		if !hasFile(dir, func(string) bool { return true }) {
			_ = os.RemoveAll(dir) // the next delivery tries again
		}
	}
}
