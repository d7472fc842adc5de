package api

import (
	"encoding/json"
	"time"

	"piccolo.io/piccolo/node/api/op"
)

const (
	// LongStall is how long the upload or download of a long operation may make no progress.
	LongStall = 5 * time.Minute
	// ProblemTrailer is the HTTP trailer that carries the Problem of a failed download, if the request has
	// "TE: trailers". Otherwise the connection is aborted.
	ProblemTrailer = "Piccolo-Problem"
)

// LongLine is one line of a long operation's response. The last line has Result or Problem. A line without fields is a
// keepalive.
type LongLine struct {
	Progress *op.Progress    `json:"progress,omitempty"`
	Result   json.RawMessage `json:"result,omitempty"`
	Problem  *Problem        `json:"problem,omitempty"`
}
