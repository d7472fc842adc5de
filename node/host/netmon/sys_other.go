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
func Altered(context.Context, *slog.Logger, func()) error           { return errors.ErrUnsupported }
func Hairpin(context.Context, *slog.Logger, func(netip.Addr) bool) error {
	return errors.ErrUnsupported
}

func FirewallLost(context.Context, *slog.Logger, func(context.Context) error) error {
	return errors.ErrUnsupported
}

func FirewallChanged(context.Context, *slog.Logger, func(context.Context) error) error {
	return errors.ErrUnsupported
}

// Links is empty without netlink.
type Links struct{}

func CountRules(string) (int, error)                    { return 0, errors.ErrUnsupported }
func ListLinks() (Links, error)                         { return Links{}, errors.ErrUnsupported }
func EnsureVLAN(string) error                           { return errors.ErrUnsupported }
func RestoreBridge(string, []netip.Prefix) error        { return errors.ErrUnsupported }
func (Links) State(string) (exists, up bool)            { return false, false }
func (Links) HasAddress(string, netip.Prefix) bool      { return false }
func (Links) HasRoute(string, netip.Prefix) bool        { return false }
func (Links) BridgeFault(string, []netip.Prefix) string { return "" }
func (Links) Detached(string, string) bool              { return false }
func (Links) Reattach(string, string) bool              { return false }
