//go:build !linux

package container

import (
	"context"
	"errors"
	"io"

	"piccolo.io/piccolo/node/feature"
)

// ServeNode does nothing, because nodes run Linux.
func ServeNode(*feature.Node) {}

// Main always fails, because nodes run Linux.
func Main(context.Context, string, io.Writer) error { return errors.ErrUnsupported }
