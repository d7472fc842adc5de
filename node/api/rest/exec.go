package rest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	wire "piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload"
)

// exec runs a command in a container. The connection is no longer HTTP's then,
// and both ends send frames over it: see package stream.
func (h *Handler) exec(c call) error {
	if err := c.mayUpgrade(wire.Protocol, "a command"); err != nil {
		return err
	}
	var r workload.ExecRequest
	if err := decodeJSON(c, &r); err != nil {
		return err
	}
	r.Container = c.PathValue("container")
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(c.Context()))
	defer cancel(nil)
	node, err := h.opts.Service.Exec(ctx, c.principal, c.PathValue("id"), r)
	if err != nil {
		return err
	}
	conn, buffered, err := h.upgrade(c, wire.Protocol, nil)
	if err != nil {
		_ = node.Close() // it was never used
		return err
	}
	asker := wire.Frames(conn, buffered)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		h.whileAllowed(ctx, c, h.mayExec(c), func() {}, cancel)
	}()
	defer context.AfterFunc(ctx, func() { _ = node.Close() })()
	doing := "run a command on " + c.PathValue("id")
	err = wire.Relay(node, asker, func(err error) workload.StreamEnd {
		if cause := context.Cause(ctx); cause != nil {
			err = api.Classify(cause)
		}
		return api.ToStreamEnd(api.LostStream(doing, err))
	})
	cancel(nil)
	<-watched
	h.opts.Logger.Debug("a command has ended", "by", c.principal.String(), "from", c.RemoteAddr, "error", err)
	return nil
}

// mayExec is asked again and again while the command of a call runs.
func (h *Handler) mayExec(c call) func(auth.Principal) error {
	return func(p auth.Principal) error {
		n, err := h.opts.Service.Node(api.AllowStale(c.Context()), p, c.PathValue("id"))
		if err != nil {
			return err
		}
		return h.opts.Service.AuthorizeExec(p, n.ID)
	}
}

// mayUpgrade refuses a request that does not offer its connection for a protocol.
func (c call) mayUpgrade(protocol, what string) error {
	if c.ProtoMajor == 1 && strings.EqualFold(c.Header.Get("Upgrade"), protocol) {
		return nil
	}
	c.w.Header().Set("Upgrade", protocol)
	return &statusError{http.StatusUpgradeRequired, api.Invalidf("%s needs a connection of its own", what).
		WithHint("ask over HTTP/1.1 with `Connection: Upgrade` and `Upgrade: %s`", protocol)}
}

// upgrade takes the connection over from HTTP. What is read of it comes from the reader.
func (h *Handler) upgrade(c call, protocol string, head http.Header) (net.Conn, *bufio.Reader, error) {
	conn, buffered, err := http.NewResponseController(c.w).Hijack()
	if err != nil {
		return nil, nil, fmt.Errorf("take over the connection: %w", err)
	}
	if rec, ok := c.w.(*recorder); ok {
		rec.status = http.StatusSwitchingProtocols
	}
	if err = conn.SetDeadline(time.Time{}); err == nil { // a terminal may be quiet for ever
		var answer bytes.Buffer
		fmt.Fprintf(&answer, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n", protocol)
		_ = head.Write(&answer) // a buffer takes everything
		answer.WriteString("\r\n")
		_, err = answer.WriteTo(conn)
	}
	if err != nil {
		_ = conn.Close()
		return nil, nil, err
	}
	return conn, buffered.Reader, nil
}
