//go:build !linux

package runner

import "errors"

func (bootClock) Alarm() (Alarm, error) { return nil, errors.ErrUnsupported }
