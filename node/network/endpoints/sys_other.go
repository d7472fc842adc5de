//go:build !linux

package endpoints

import (
	"errors"
	"os"
)

func (process) watch(func()) (*os.File, error) { return nil, errors.ErrUnsupported }
