//go:build !linux

package rest

import (
	"errors"
	"net"
	"time"
)

// setUserTimeout does nothing on this platform. Only keepalive probes detect a lost connection.
func setUserTimeout(uintptr, time.Duration) error { return nil }

func peerUID(net.Conn) (uint32, error) { return 0, errors.ErrUnsupported }
