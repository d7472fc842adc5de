//go:build !linux

package readiness

import (
	"errors"
)

func ClockSynced() (bool, error)           { return false, errors.ErrUnsupported }
func mountedReadOnly(string) (bool, error) { return false, errors.ErrUnsupported }
