package streamproto

import (
	"encoding/json"
	"net/netip"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload/metrics"
	"piccolo.io/piccolo/topology"
)

// Limits on log and exec streams.
const (
	// MaxPiece limits the data in one Piece, in bytes.
	MaxPiece = 32 << 10
	// MaxLogText limits the text of one log line, in bytes. Longer lines are truncated.
	MaxLogText = 32 << 10
	maxCommand = 64 << 10 // bytes in an exec command and its environment
	// MaxLogSources limits the number of containers whose logs one request merges.
	MaxLogSources = 64
	// MaxNodeStreams limits the open streams per node. Merging logs by time needs all of them open at once, possibly on
	// one node. The remaining streams are for commands and scrapes.
	MaxNodeStreams = MaxLogSources + 16
)

// AllLines is the LogRequest.Tail value that requests the whole log.
const AllLines = -1

// LogRequest requests a container's logs.
type LogRequest struct {
	// Container is the container's ID or name.
	Container string `json:"container"`
	// Follow streams new output until the container exits.
	Follow bool `json:"follow,omitempty"`
	// Tail is the number of most recent lines to start with, or AllLines.
	Tail int `json:"tail"`
	// Since and Until limit the time range; zero means no limit.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// LogLine is one line of container output, or a notice that Piccolo inserted.
type LogLine struct {
	Node      string `json:"node,omitempty"`
	NodeName  string `json:"node_name,omitempty"`
	Container string `json:"container,omitempty"`
	// App, Service and Slot are set if the container belongs to an app.
	App     string `json:"app,omitempty"`
	Service string `json:"service,omitempty"`
	Slot    int    `json:"slot,omitempty"`
	// Time comes from the clock of the container's node.
	Time time.Time `json:"time"`
	// Stream is stdout, stderr, or FromPiccolo.
	Stream string `json:"stream"`
	// Text is valid UTF-8 without the trailing newline.
	Text string `json:"text"`
}

// FromPiccolo is the LogLine.Stream of a notice from Piccolo that explains why lines are missing.
const FromPiccolo = "piccolo"

// ExecRequest asks to run a command in a running container.
type ExecRequest struct {
	// Container is the container's ID or name.
	Container string `json:"container"`
	// Command is the program and its arguments.
	Command []string `json:"command"`
	// Env holds additional variables as NAME=value.
	Env []string `json:"env,omitempty"`
	// User is NAME[:GROUP], by name or number. WorkDir is an absolute path. Both default to the container's settings.
	User    string `json:"user,omitempty"`
	WorkDir string `json:"work_dir,omitempty"`
	// Stdin attaches standard input. TTY allocates a terminal of size Rows by Cols, which sends all output to stdout.
	Stdin bool   `json:"stdin,omitempty"`
	TTY   bool   `json:"tty,omitempty"`
	Rows  uint16 `json:"rows,omitempty"`
	Cols  uint16 `json:"cols,omitempty"`
	// OneOff runs the command in a temporary copy of the container, which must belong to a service but need not run.
	// Command is then passed to the entrypoint, unless NoEntrypoint is set. It defaults to the service's command.
	OneOff       bool `json:"one_off,omitempty"`
	NoEntrypoint bool `json:"no_entrypoint,omitempty"`
	// DataCopy is the ID of a temporary copy of the service's data. A one-off command then uses that, and no network.
	DataCopy string `json:"data_copy,omitempty"`
}

// Variables returns Env by name.
func (r ExecRequest) Variables() map[string]string {
	all := map[string]string{}
	for _, v := range r.Env {
		name, value, _ := strings.Cut(v, "=")
		all[name] = value
	}
	return all
}

// StreamRequest specifies the purpose of a stream to a node. Exactly one field is set.
type StreamRequest struct {
	Logs *LogRequest  `json:"logs,omitempty"`
	Exec *ExecRequest `json:"exec,omitempty"`
	// Free asks the node to check that this address is unused on its LAN.
	Free    string                 `json:"free,omitempty"`
	Scrape  *metrics.ScrapeRequest `json:"scrape,omitempty"`
	Feature *FeatureRequest        `json:"feature,omitempty"`
}

// MaxFeatureBytes limits the name and body of a FeatureRequest. A feature's part of a report has the same limit.
const MaxFeatureBytes = 128 << 10

// FeatureRequest calls the handler that a feature has registered on a node.
type FeatureRequest struct {
	Name string          `json:"name"`
	Body json.RawMessage `json:"body"`
}

// Container returns the container that a logs or exec request refers to.
func (r StreamRequest) Container() string {
	switch {
	case r.Logs != nil:
		return r.Logs.Container
	case r.Exec != nil:
		return r.Exec.Container
	}
	return ""
}

// Validate rejects requests that no node could serve. The error wraps topology.ErrInvalid.
func (r StreamRequest) Validate() error {
	if f := r.Feature; f != nil {
		if f.Name == "" || len(f.Name)+len(f.Body) > MaxFeatureBytes || r != (StreamRequest{Feature: f}) {
			return topology.Invalidf("a feature request must have a name, at most %d bytes, and no other fields",
				MaxFeatureBytes)
		}
		return nil
	}
	if r.Scrape != nil {
		if err := r.Scrape.Endpoint.Validate(); err != nil || r != (StreamRequest{Scrape: r.Scrape}) {
			return topology.Invalidf("a scrape request must have a valid port and path, and no other fields")
		}
		return nil
	}
	if r.Free != "" && r.Logs == nil && r.Exec == nil {
		if _, err := netip.ParseAddr(r.Free); err != nil {
			return topology.Invalidf("%w", err)
		}
		return nil
	}
	switch {
	case (r.Logs == nil) == (r.Exec == nil), r.Free != "":
		return topology.Invalidf("a stream must request either logs or a command")
	case r.Container() == "" || len(r.Container()) > 256 || strings.ContainsAny(r.Container(), "/\x00"):
		return topology.Invalidf("invalid container name or ID %.80q", r.Container())
	case r.Logs != nil && r.Logs.Tail < AllLines:
		return topology.Invalidf("invalid tail %d: must be %d (all lines) or greater", r.Logs.Tail, AllLines)
	case r.Exec != nil:
		return r.Exec.validate()
	}
	return nil
}

func (r ExecRequest) validate() error {
	hasDefault := r.OneOff && !r.NoEntrypoint
	missing := len(r.Command) == 0 && !hasDefault
	blank := len(r.Command) > 0 && r.Command[0] == ""
	if missing || blank {
		return topology.Invalidf("no command specified")
	}
	if r.DataCopy != "" && !r.OneOff {
		return topology.Invalidf("only a one-off command can use a copy of the data")
	}
	size := len(r.User) + len(r.WorkDir) + len(r.DataCopy)
	for _, text := range append(append([]string{r.User, r.WorkDir}, r.Command...), r.Env...) {
		if strings.ContainsRune(text, 0) {
			return topology.Invalidf("the command must not contain a NUL character")
		}
		size += len(text)
	}
	for _, v := range r.Env {
		if name, _, ok := strings.Cut(v, "="); !ok || name == "" {
			return topology.Invalidf("invalid environment variable: must be NAME=value")
		}
	}
	switch {
	case size > maxCommand:
		return topology.Invalidf("the command is longer than %d bytes", maxCommand)
	case r.WorkDir != "" && r.WorkDir[0] != '/':
		return topology.Invalidf("working directory %.80q is not absolute", r.WorkDir)
	}
	return nil
}

// PieceKind is the type of a Piece.
type PieceKind uint8

const (
	// PieceStdin, PieceStdout and PieceStderr carry Data. Logs are sent on stdout as newline-delimited JSON.
	PieceStdin  PieceKind = 1
	PieceStdout PieceKind = 2
	PieceStderr PieceKind = 3
	// PieceClosed marks the end of stdin.
	PieceClosed PieceKind = 4
	// PieceResize sets the terminal size to Rows and Cols.
	PieceResize PieceKind = 5
	// PieceCredit increases the peer's send window by Credit; see package stream.
	PieceCredit PieceKind = 6
	// PieceEnd is the last piece that a node sends.
	PieceEnd PieceKind = 7
)

// Piece is one message of a stream.
type Piece struct {
	Kind       PieceKind
	Data       []byte
	Rows, Cols uint16
	Credit     uint32
	End        StreamEnd
}

// StreamEnd is the result of a stream request.
type StreamEnd struct {
	// ExitCode is the command's exit code.
	ExitCode int `json:"exit_code"`
	// Fault is empty on success. Otherwise Message describes the failure.
	Fault   Fault  `json:"fault,omitempty"`
	Message string `json:"message,omitempty"`
	// Hint suggests what to do about the failure of a feature request.
	Hint string `json:"hint,omitempty"`
}

// Fault classifies the failure of a stream request.
type Fault string

const (
	FaultInvalid     Fault = "invalid"
	FaultNotFound    Fault = "not-found"   // no such container, or no such command in it
	FaultConflict    Fault = "conflict"    // the container is not running
	FaultTooMany     Fault = "too-many"    // too many concurrent streams
	FaultUnavailable Fault = "unavailable" // Podman is not responding
	FaultInterrupted Fault = "interrupted" // the node or one of its services is restarting
	FaultFailed      Fault = "failed"
)

// Wire carries the pieces of one stream between its two ends. One goroutine may
// send while another one receives.
type Wire interface {
	Send(Piece) error
	// Receive returns an error once the stream has ended: io.EOF if the peer closed it.
	Receive() (Piece, error)
	// Close closes the stream at both ends. It is idempotent and may be called while Send or Receive is blocked.
	Close() error
}

// Open asks a node to open the stream with the given ID.
type Open struct {
	ID      uint64
	Request StreamRequest
}
