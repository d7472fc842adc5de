//go:build !linux

package client

import (
	"time"
)

// setUserTimeout leaves it to the keep-alive probes to notice a lost connection.
func setUserTimeout(uintptr, time.Duration) error { return nil }
