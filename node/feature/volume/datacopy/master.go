package datacopy

import (
	"context"
	"encoding/json"
	"io"
	"path"
	"strconv"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/transfer"
)

// Format is the format that the node and all masters need. An older one would run the command on the live data.
const Format = 6

const (
	streamName = "data-copy"
	// maxMessage limits what either side reads.
	maxMessage = 128 << 10
)

// Copy is a copy that a master is filling. It must be closed.
type Copy struct {
	stream feature.Stream
	dir    string
	// paths has the location below dir for the source of each mount.
	paths map[string]string
}

// Begin creates an empty copy on a node, for a one-off container like the one with the given ID.
func Begin(ctx context.Context, h *feature.Host, node, container string) (*Copy, error) {
	stream, err := h.Open(ctx, node, streamName, container)
	if err != nil {
		return nil, err
	}
	c := &Copy{stream: stream, paths: map[string]string{}}
	if err := json.NewDecoder(io.LimitReader(stream, maxMessage)).Decode(&c.dir); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Add returns the place for the files of the mounts with the given source.
func (c *Copy) Add(source string) transfer.Place {
	c.paths[source] = path.Join(strconv.Itoa(len(c.paths)), path.Base(source)) // a single file keeps its name
	return transfer.Place{Path: path.Join(c.dir, c.paths[source])}
}

// Offer completes the copy, and returns the ID with which a one-off command claims it.
func (c *Copy) Offer() (id string, err error) {
	if err := json.NewEncoder(c.stream).Encode(c.paths); err != nil {
		return "", err
	}
	_, err = io.Copy(io.Discard, io.LimitReader(c.stream, maxMessage))
	return path.Base(c.dir), err
}

// Close deletes the copy unless it has been offered.
func (c *Copy) Close() { _ = c.stream.Close() } // the node also notices a broken stream
