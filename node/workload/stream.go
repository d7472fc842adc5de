package workload

import (
	"net/netip"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
)

// Bounds of what is asked of a node about its containers.
const (
	// MaxPiece bounds the data of one piece of a stream, in bytes.
	MaxPiece = 32 << 10
	// MaxLogText bounds the text of one log line, in bytes; longer ones are cut.
	MaxLogText = 32 << 10
	maxCommand = 64 << 10 // of an exec with its environment, in bytes
	// MaxLogSources bounds the containers whose logs one request merges.
	MaxLogSources = 64
	// MaxNodeStreams bounds the open streams of one node. Merging by time needs all
	// logs open at once, and they may all be on one node; the rest is for commands and scrapes.
	MaxNodeStreams = MaxLogSources + 16
)

// AllLines as LogRequest.Tail asks for every line that there is.
const AllLines = -1

// LogRequest asks for what a container wrote.
type LogRequest struct {
	// Container is its id or name.
	Container string `json:"container"`
	// Follow goes on with what it writes from now on, until it ends.
	Follow bool `json:"follow,omitempty"`
	// Tail is how many of the newest lines to begin with, AllLines for all.
	Tail int `json:"tail"`
	// Since and Until bound the time of the lines; zero for no bound.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
}

// LogLine is one line that a container wrote, or one of piccolo's own among
// them.
type LogLine struct {
	Node      string `json:"node,omitempty"`
	NodeName  string `json:"node_name,omitempty"`
	Container string `json:"container,omitempty"`
	// App, Service and Slot of the instance, where it is one of an app.
	App     string `json:"app,omitempty"`
	Service string `json:"service,omitempty"`
	Slot    int    `json:"slot,omitempty"`
	// Time by the clock of the container's node.
	Time time.Time `json:"time"`
	// Stream is stdout, stderr, or FromPiccolo.
	Stream string `json:"stream"`
	// Text without the line break, valid UTF-8.
	Text string `json:"text"`
}

// FromPiccolo as LogLine.Stream marks a line that no container wrote: it says
// why lines are missing.
const FromPiccolo = "piccolo"

// ExecRequest asks to run a command in a running container.
type ExecRequest struct {
	// Container is its id or name.
	Container string `json:"container"`
	// Command is the program and its arguments.
	Command []string `json:"command"`
	// Env adds variables, NAME=value.
	Env []string `json:"env,omitempty"`
	// User is NAME[:GROUP] or their numbers; WorkDir an absolute path. Both empty
	// for the container's own.
	User    string `json:"user,omitempty"`
	WorkDir string `json:"work_dir,omitempty"`
	// Stdin: there is input. TTY gives the command a terminal of Rows and Cols,
	// whose output is all on stdout.
	Stdin bool   `json:"stdin,omitempty"`
	TTY   bool   `json:"tty,omitempty"`
	Rows  uint16 `json:"rows,omitempty"`
	Cols  uint16 `json:"cols,omitempty"`
}

// StreamRequest is what a stream to a node is for. Exactly one field is set.
type StreamRequest struct {
	Logs *LogRequest  `json:"logs,omitempty"`
	Exec *ExecRequest `json:"exec,omitempty"`
	// Free asks whether nobody answers for this address on the node's LAN.
	Free   string         `json:"free,omitempty"`
	Scrape *ScrapeRequest `json:"scrape,omitempty"`
}

// Container that the request is about.
func (r StreamRequest) Container() string {
	switch {
	case r.Logs != nil:
		return r.Logs.Container
	case r.Exec != nil:
		return r.Exec.Container
	}
	return ""
}

// Validate refuses what cannot be carried out on any node. The error wraps
// topology.ErrInvalid.
func (r StreamRequest) Validate() error {
	if r.Scrape != nil {
		if err := r.Scrape.Endpoint.Validate(); err != nil || r != (StreamRequest{Scrape: r.Scrape}) {
			return topology.Invalidf("a scrape names a port and a path, and nothing else")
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
		return topology.Invalidf("a stream is either for logs or for a command")
	case r.Container() == "" || len(r.Container()) > 256 || strings.ContainsAny(r.Container(), "/\x00"):
		return topology.Invalidf("%.80q is no container's id or name", r.Container())
	case r.Logs != nil && r.Logs.Tail < AllLines:
		return topology.Invalidf("tail %d is out of bounds: use %d (all lines) or more", r.Logs.Tail, AllLines)
	case r.Exec != nil:
		return r.Exec.validate()
	}
	return nil
}

func (r ExecRequest) validate() error {
	if len(r.Command) == 0 || r.Command[0] == "" {
		return topology.Invalidf("there is no command to run")
	}
	size := len(r.User) + len(r.WorkDir)
	for _, text := range append(append([]string{r.User, r.WorkDir}, r.Command...), r.Env...) {
		if strings.ContainsRune(text, 0) {
			return topology.Invalidf("a command cannot hold a NUL character")
		}
		size += len(text)
	}
	for _, v := range r.Env {
		if name, _, ok := strings.Cut(v, "="); !ok || name == "" {
			return topology.Invalidf("an environment variable is not NAME=value")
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

// PieceKind is what a piece of a stream holds.
type PieceKind uint8

const (
	// PieceStdin, PieceStdout and PieceStderr hold Data. Log lines are JSON, one
	// a line, on stdout.
	PieceStdin  PieceKind = 1
	PieceStdout PieceKind = 2
	PieceStderr PieceKind = 3
	// PieceClosed: stdin ends here.
	PieceClosed PieceKind = 4
	// PieceResize: the terminal has other Rows and Cols.
	PieceResize PieceKind = 5
	// PieceCredit lets the other end send Credit more; see package stream.
	PieceCredit PieceKind = 6
	// PieceEnd is the last one of a node.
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

// StreamEnd is how what was asked for ended.
type StreamEnd struct {
	// ExitCode of the command.
	ExitCode int `json:"exit_code"`
	// Fault is empty where the node did what was asked for, and Message says in
	// words why it did not.
	Fault   Fault  `json:"fault,omitempty"`
	Message string `json:"message,omitempty"`
}

// Fault is why a node did not do what a stream asked for.
type Fault string

const (
	FaultInvalid     Fault = "invalid"
	FaultNotFound    Fault = "not-found"   // no such container, or command in it
	FaultConflict    Fault = "conflict"    // the container does not run
	FaultTooMany     Fault = "too-many"    // streams at the same time
	FaultUnavailable Fault = "unavailable" // Podman does not answer
	FaultFailed      Fault = "failed"
)

// Wire carries the pieces of one stream between its two ends. One goroutine may
// send while another one receives.
type Wire interface {
	Send(Piece) error
	// Receive fails when the stream has ended, with io.EOF where the other end
	// closed it.
	Receive() (Piece, error)
	// Close ends the stream for both ends. It may be called more than once, and
	// while Send or Receive wait.
	Close() error
}

// Open asks a node to open the stream of this number.
type Open struct {
	ID      uint64
	Request StreamRequest
}
