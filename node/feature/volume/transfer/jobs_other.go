//go:build !linux

package transfer

import (
	"archive/tar"
	"context"
	"errors"
	"io"

	"piccolo.io/piccolo/node/workload/tree"
)

func (job) run(context.Context, io.Reader, io.Writer) (string, error) {
	return "", errors.ErrUnsupported
}

func stat(context.Context, string) (Usage, error) { return Usage{}, errors.ErrUnsupported }

func isEmpty(string) bool { return false }

func created(string) int64 { return 0 }

func setCreated(string, int64) {}

// Check is supported only on Linux.
func Check(io.Reader) (files int, size int64, err error) { return 0, 0, errors.ErrUnsupported }

// Entries is supported only on Linux.
func Entries(io.Reader, func(*tar.Header, io.Reader) error) error { return errors.ErrUnsupported }

// CheckEntry is supported only on Linux.
func CheckEntry(*tar.Header) error { return errors.ErrUnsupported }

func freeFiles(string) *int64 { return nil }

// Send is supported only on Linux.
func Send(context.Context, []Source, func() error) error { return errors.ErrUnsupported }

// WriteDelivered is supported only on Linux.
func WriteDelivered(io.Writer, tree.Tree) error { return errors.ErrUnsupported }
