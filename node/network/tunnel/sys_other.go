//go:build !linux

package tunnel

import (
	"errors"

	"golang.zx2c4.com/wireguard/tun"
)

func openTUN(string) (tun.Device, error) { return nil, errors.ErrUnsupported }
func allowFragments(uintptr) error       { return errors.ErrUnsupported }
