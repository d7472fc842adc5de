package rest

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	wire "piccolo.io/piccolo/node/host/stream"
	"piccolo.io/piccolo/node/workload/streamproto"
)

// exec runs a command in a container. It upgrades the connection from HTTP to the framed protocol of package stream.
func (h *Handler) exec(c call) error {
	if err := c.mayUpgrade(wire.Protocol, "a command"); err != nil {
		return err
	}
	var command api.Command
	if err := c.bind(api.RunInContainer.Spec(), &command); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(context.WithoutCancel(c.Context()))
	defer cancel(nil)
	node, err := api.RunInContainer.Run(ctx, h.opts.Service.Router, c.principal, command)
	if err != nil {
		return err
	}
	conn, buffered, err := h.upgrade(c, wire.Protocol, nil)
	if err != nil {
		_ = node.Close() // never used
		return err
	}
	client := wire.Frames(conn, buffered)
	var checking sync.WaitGroup
	checking.Go(func() { h.whileAllowed(ctx, c, h.mayExec(c), func() {}, cancel) })
	defer context.AfterFunc(ctx, func() { _ = node.Close() })()
	doing := "run a command on " + c.PathValue("id")
	err = wire.Relay(node, client, func(err error) streamproto.StreamEnd {
		if cause := context.Cause(ctx); cause != nil {
			err = api.Classify(cause)
		}
		return api.ToStreamEnd(api.LostStream(doing, err))
	})
	cancel(nil)
	checking.Wait()
	h.opts.Logger.Debug("exec ended", "by", c.principal.String(), "from", c.RemoteAddr, "error", err)
	return nil
}

// mayExec returns the authorization check that is repeated while a command runs.
func (h *Handler) mayExec(c call) func(auth.Principal) error {
	return func(p auth.Principal) error {
		n, err := api.GetNode.Run(api.AllowStale(c.Context()), h.opts.Service.Router, p, c.PathValue("id"))
		if err != nil {
			return err
		}
		return h.opts.Service.AuthorizeExec(p, n.ID)
	}
}

// mayUpgrade rejects a request that does not ask to upgrade to protocol.
func (c call) mayUpgrade(protocol, what string) error {
	if c.ProtoMajor == 1 && strings.EqualFold(c.Header.Get("Upgrade"), protocol) {
		return nil
	}
	c.w.Header().Set("Upgrade", protocol)
	return &statusError{http.StatusUpgradeRequired, api.Invalidf("%s requires a connection upgrade", what).
		WithHint("use HTTP/1.1 with `Connection: Upgrade` and `Upgrade: %s`", protocol)}
}

// upgrade hijacks the connection and switches protocols. The caller must read from the returned reader.
func (h *Handler) upgrade(c call, protocol string, head http.Header) (net.Conn, *bufio.Reader, error) {
	conn, buffered, err := http.NewResponseController(c.w).Hijack()
	if err != nil {
		return nil, nil, fmt.Errorf("upgrade the connection: %w", err)
	}
	if rec, ok := c.w.(*recorder); ok {
		rec.status = http.StatusSwitchingProtocols
	}
	if err = conn.SetDeadline(time.Time{}); err == nil { // a terminal may be idle indefinitely
		var answer bytes.Buffer
		fmt.Fprintf(&answer, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n", protocol)
		_ = head.Write(&answer) // writing to a buffer cannot fail
		answer.WriteString("\r\n")
		_, err = answer.WriteTo(conn)
	}
	if err != nil {
		_ = conn.Close()
		return nil, nil, err
	}
	return conn, buffered.Reader, nil
}
