package server

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
)

// history answers a query, and cancels it when the caller hangs up. It returns an error only if it has sent nothing.
func (s *service) history(conn net.Conn, id string, q mirror.Query) error {
	var engine *mirror.Disk
	if k := s.keeper(id); k != nil {
		engine, _ = k.engineAndDevice()
	}
	if engine == nil {
		return errors.New("the disk is not open on this node")
	}
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	go func() {
		defer cancel()
		_ = conn.SetReadDeadline(time.Time{}) // fails only if the connection is closed
		_, _ = io.Copy(io.Discard, conn)
	}()
	return engine.Answer(ctx, q, func(r mirror.Reply, data ...io.Reader) error {
		defer conn.Close() // the caller notices missing data
		err := json.NewEncoder(conn).Encode(reply[mirror.Reply]{Result: r})
		if err == nil {
			_, err = io.Copy(conn, io.MultiReader(data...))
		}
		if err != nil && ctx.Err() == nil {
			s.logger.Warn("cannot send the history", "disk", id, "error", err)
		}
		return nil
	})
}
