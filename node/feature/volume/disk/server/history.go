package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
)

// History sends a query to a disk on this node. It writes a [mirror.Reply] to w as one line of JSON, followed by the
// data.
func (c *Client) History(ctx context.Context, id string, q mirror.Query, w io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conn, err := dial(ctx, request{Op: opHistory, ID: id, Query: &q})
	if err != nil {
		return err
	}
	replies := json.NewDecoder(conn)
	r, err := receive[mirror.Reply](replies)
	if err == nil {
		err = json.NewEncoder(w).Encode(r)
	}
	if err != nil || r.Length == 0 {
		return err
	}
	rest := io.MultiReader(replies.Buffered(), conn)
	if _, err = io.CopyN(io.Discard, rest, 1); err == nil { // the reply's newline
		_, err = io.CopyN(w, rest, r.Length)
	}
	if errors.Is(err, io.EOF) {
		return fmt.Errorf("%w: it has stopped, or the history is damaged", ErrNoService)
	}
	return err
}
