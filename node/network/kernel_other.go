//go:build !linux

package network

import (
	"errors"
	"net/netip"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/topology"
)

func (*kernel) routes(rules.State) error  { return errors.ErrUnsupported }
func forget(func(flow) bool) error        { return errors.ErrUnsupported }
func resolveNeighbors([]netip.Addr) error { return errors.ErrUnsupported }
func (segment) send() error               { return errors.ErrUnsupported }

func preferMainTable(topology.NetworkRange) error { return errors.ErrUnsupported }
func lacksRoutingRule() bool                      { return false }
func removeRoutingRules() error                   { return nil }

// Diverted returns "", because only Linux has a cluster network.
func Diverted() string { return "" }
