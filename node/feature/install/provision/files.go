package provision

import (
	"context"
	"io"
	"strconv"
	"strings"
)

// chunkSize is how much of a file one script returns. It must be below maxOutput.
const chunkSize = 1 << 20

// Files reads the files below a directory of a board. Names are relative to that directory.
type Files struct {
	shell *shell
	dir   string
}

// Files returns the files below a directory of a board.
func (s *Batch) Files(board int, dir string) Files { return Files{s.boards[board].shell, dir} }

// List returns the sizes of the files below a subdirectory, by name. A missing directory has none.
func (f Files) List(ctx context.Context, below string) (map[string]int64, error) {
	const text = `[ ! -d "$1/$2" ] || { cd "$1" && find "$2/" -type f -printf '%s %p\n'; }`
	listing, err := f.shell.do(ctx, script{text: text, args: []string{f.dir, below}})
	sizes := map[string]int64{}
	for line := range strings.Lines(listing) {
		number, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		if size, err := strconv.ParseInt(number, 10, 64); err == nil {
			sizes[name] = size
		}
	}
	return sizes, err
}

// Open returns the content of a file.
func (f Files) Open(ctx context.Context, name string) io.Reader {
	return &fileReader{ctx: ctx, shell: f.shell, path: f.dir + "/" + name}
}

type fileReader struct {
	ctx   context.Context
	shell *shell
	path  string
	// chunk is what is left of the latest chunk, and next is the number of the one after it.
	chunk strings.Reader
	next  int
}

func (r *fileReader) Read(p []byte) (int, error) {
	if r.chunk.Len() == 0 {
		content, err := r.shell.do(r.ctx, script{
			text: `dd if="$1" bs="$2" skip="$3" count=1 iflag=fullblock status=none`,
			args: []string{r.path, strconv.Itoa(chunkSize), strconv.Itoa(r.next)},
		})
		if err != nil {
			return 0, err
		}
		r.chunk.Reset(content)
		r.next++
	}
	return r.chunk.Read(p) // io.EOF if the chunk is empty
}
