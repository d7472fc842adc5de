//go:build !linux

package client

import (
	"time"
)

// setUserTimeout does nothing on this platform. Only keepalive probes detect a lost connection.
func setUserTimeout(uintptr, time.Duration) error { return nil }
