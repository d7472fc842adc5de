//go:build !linux

package hostpath

import (
	"errors"
)

func readMounts(string) (mountTable, error) { return nil, errors.ErrUnsupported }
