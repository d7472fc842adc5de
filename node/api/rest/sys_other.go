//go:build !linux

package rest

import (
	"errors"
	"net"
	"time"
)

// setUserTimeout leaves it to the keep-alive probes to notice a lost connection.
func setUserTimeout(uintptr, time.Duration) error { return nil }

func peerUID(net.Conn) (uint32, error) { return 0, errors.ErrUnsupported }
