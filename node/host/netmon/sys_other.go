//go:build !linux

package netmon

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
)

// Without netlink only the interface list is available, which is enough for `piccolo discover`.
func containerBridges() (map[int]bool, error) { return nil, nil }

func Subnets() ([]netip.Prefix, error)             { return nil, errors.ErrUnsupported }
func TableThere(string) (bool, error)              { return false, errors.ErrUnsupported }
func Closed() (forward, input []string, err error) { return nil, nil, errors.ErrUnsupported }
func Marked() ([]string, error)                    { return nil, errors.ErrUnsupported }

func Watch(context.Context, *slog.Logger, func()) error             { return errors.ErrUnsupported }
func Reconnect(context.Context, *slog.Logger, func(), func()) error { return errors.ErrUnsupported }
func LinkLost(context.Context, *slog.Logger, string, func()) error  { return errors.ErrUnsupported }
func Hairpin(context.Context, *slog.Logger, func(netip.Addr) bool) error {
	return errors.ErrUnsupported
}

func FirewallLost(context.Context, *slog.Logger, func(context.Context) error) error {
	return errors.ErrUnsupported
}

func FirewallChanged(context.Context, *slog.Logger, func(context.Context) error) error {
	return errors.ErrUnsupported
}
