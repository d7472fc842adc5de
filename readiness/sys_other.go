//go:build !linux

package readiness

import (
	"context"
	"errors"
)

func ClockSynced() (bool, error)           { return false, errors.ErrUnsupported }
func mountedReadOnly(string) (bool, error) { return false, errors.ErrUnsupported }

func awaitContent(context.Context, string, func(string) bool) error { return errors.ErrUnsupported }
