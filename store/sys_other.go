//go:build !linux

package store

import (
	"errors"
	"os"
)

func swapPaths(_, _ string) error { return errors.ErrUnsupported }
func dropCache(*os.File)          {}
