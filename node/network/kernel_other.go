//go:build !linux

package network

import (
	"errors"

	"piccolo.io/piccolo/node/network/rules"
)

func (*kernel) routes(rules.State) error { return errors.ErrUnsupported }
func (*flows) end() error                { return errors.ErrUnsupported }
