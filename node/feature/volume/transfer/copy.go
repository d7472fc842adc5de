package transfer

import (
	"context"
	"io"

	"piccolo.io/piccolo/node/api/op"
)

// Copy stages the files of a place in another one. Unless it is empty, step is shown as the request's progress.
func Copy(ctx context.Context, from Node, source Place, to Node, into Place, o Options, step string) (*Staged, error) {
	r, w := io.Pipe()
	defer r.Close() // ends the export
	var out io.Writer = w
	if step != "" {
		out = op.Counting(ctx, step, o.Size, w)
	}
	go func() { _ = w.CloseWithError(from.Export(ctx, source, out)) }()
	return to.Stage(ctx, into, r, o)
}
