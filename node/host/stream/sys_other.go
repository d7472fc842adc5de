//go:build !linux

package stream

import (
	"syscall"
	"time"
)

// SetUserTimeout does nothing on this platform. Only keepalive probes detect a lost connection.
func SetUserTimeout(syscall.RawConn, time.Duration) error { return nil }
