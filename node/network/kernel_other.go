//go:build !linux

package network

import (
	"errors"

	"piccolo.io/piccolo/node/network/rules"
)

func (*kernel) routes(rules.State) error { return errors.ErrUnsupported }
func forget(func(flow) bool) error       { return errors.ErrUnsupported }
func (segment) send() error              { return errors.ErrUnsupported }
