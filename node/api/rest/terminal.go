package rest

import (
	"context"
	"encoding/json"
	"sync"

	"github.com/coder/websocket"

	"piccolo.io/piccolo/node/api"
	wire "piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// maxTerminalMessage is the maximum size of one input message, such as a paste, in bytes.
const maxTerminalMessage = 1 << 20

// terminalEnd is the server's last message. Exactly one field is set.
type terminalEnd struct {
	Exit  *int         `json:"exit,omitempty"`
	Error *api.Problem `json:"error,omitempty"`
}

// terminal is exec over a WebSocket. It accepts the socket before starting the command, because a page cannot read why
// a handshake was rejected.
func (h *Handler) terminal(c call) error {
	if err := c.mayUpgrade("websocket", "a terminal"); err != nil {
		return err
	}
	// checkOrigin already checked the origin
	socket, err := websocket.Accept(c.w, c.Request, &websocket.AcceptOptions{InsecureSkipVerify: true})
	if err != nil {
		return nil // Accept wrote the response
	}
	socket.SetReadLimit(maxTerminalMessage)
	var reading sync.WaitGroup
	defer reading.Wait()
	var end terminalEnd
	if code, err := h.runTerminal(c, socket, &reading); err != nil {
		end.Error = new(api.ProblemOf(api.Classify(err), 0, c.URL.Path))
	} else {
		end.Exit = &code
	}
	text, _ := json.Marshal(end) // cannot fail
	_ = h.writeSocket(socket, websocket.MessageText, text)
	_ = socket.Close(websocket.StatusNormalClosure, "") // the client may be gone
	return nil
}

func (h *Handler) writeSocket(socket *websocket.Conn, kind websocket.MessageType, b []byte) error {
	ctx, cancel := context.WithTimeout(context.Background(), h.opts.WriteTimeout)
	defer cancel()
	return socket.Write(ctx, kind, b)
}

// runTerminal returns the command's exit code. The goroutines in reading finish once the socket is closed.
func (h *Handler) runTerminal(c call, socket *websocket.Conn, reading *sync.WaitGroup) (int, error) {
	var t api.Terminal
	if err := c.bind(api.OpenTerminal.Spec(), &t); err != nil {
		return 0, err
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(c.Context()))
	defer cancel(nil)
	node, err := api.OpenTerminal.Run(ctx, h.opts.Service.Router, c.principal, t)
	if err != nil {
		return 0, err
	}
	command := wire.NewConn(node)
	context.AfterFunc(ctx, func() { _ = command.Close() })
	reading.Go(func() { h.whileAllowed(ctx, c, h.mayExec(c), func() {}, cancel) })
	reading.Go(func() {
		if err := passInput(socket, command); err != nil {
			cancel(err)
		}
	})
	doing := "run a command on " + c.PathValue("id")
	for {
		piece, err := command.Next()
		switch {
		case err != nil && context.Cause(ctx) != nil:
			return 0, api.LostStream(doing, api.Classify(context.Cause(ctx)))
		case err != nil:
			return 0, api.LostStream(doing, err)
		case piece.Kind == streamproto.PieceEnd:
			return piece.End.ExitCode, api.FromStreamEnd(doing, piece.End)
		case len(piece.Data) > 0:
			if err := h.writeSocket(socket, websocket.MessageBinary, piece.Data); err != nil {
				return 0, err
			}
		}
	}
}

// passInput forwards input and resize messages. It returns an error when the client disconnects, and nil when the
// command ends.
func passInput(socket *websocket.Conn, command *wire.Conn) error {
	for {
		kind, b, err := socket.Read(context.Background())
		if err != nil {
			return err
		}
		var size struct{ Rows, Cols uint16 }
		switch {
		case kind == websocket.MessageBinary:
			err = command.Write(streamproto.PieceStdin, b)
		case json.Unmarshal(b, &size) != nil:
			return api.Invalidf(`a text message must be {"rows": NUMBER, "cols": NUMBER}`)
		default:
			err = command.Resize(size.Rows, size.Cols)
		}
		if err != nil {
			return nil // the output stream reports the cause
		}
	}
}
