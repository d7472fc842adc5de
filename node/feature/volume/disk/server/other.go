//go:build !linux

package server

import (
	"context"
	"errors"
	"log/slog"
)

// Main requires Linux.
func Main(context.Context, string, string, *slog.Logger) error { return errors.ErrUnsupported }

// Step requires Linux.
func Step(context.Context, string) error { return errors.ErrUnsupported }
