package network

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/network/rules"
	"piccolo.io/piccolo/topology"
)

// Priority and protocol identify Piccolo's routing rule; install.sh removes it by the same numbers. Tailscale's rules
// begin at 5210, and rtnetlink.h assigns the protocol to no routing daemon.
const (
	rulePriority = 100
	ruleProtocol = 112
)

// preferMainTable adds a routing rule for the cluster's range, ahead of a VPN that sends everything to its own table.
func preferMainTable(r topology.NetworkRange) error {
	return errors.Join(addRoutingRule(r.Prefix), addRoutingRule(topology.OverflowRange()))
}

func addRoutingRule(r netip.Prefix) error {
	rule := netlink.NewRule()
	rule.Family = unix.AF_INET
	rule.Priority = rulePriority
	rule.Protocol = ruleProtocol
	rule.Table = unix.RT_TABLE_MAIN
	rule.Dst = ipNet(r)
	own, err := routingRules()
	sameDestination := func(o netlink.Rule) bool { return o.Dst.String() == rule.Dst.String() }
	if err == nil && !slices.ContainsFunc(own, sameDestination) {
		err = netlink.RuleAdd(rule)
	}
	if err != nil && !errors.Is(err, unix.EOPNOTSUPP) { // a kernel with one routing table needs no rule
		return fmt.Errorf("cannot add the routing rule for %s: %w", r, err)
	}
	return nil
}

// routingRules returns the rules that preferMainTable added.
func routingRules() ([]netlink.Rule, error) {
	all, err := netlink.RuleList(unix.AF_INET)
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil, nil
	}
	foreign := func(r netlink.Rule) bool { return r.Priority != rulePriority || r.Protocol != ruleProtocol }
	return slices.DeleteFunc(all, foreign), err
}

// lacksRoutingRule reports whether a rule of preferMainTable is missing in a kernel that supports rules.
func lacksRoutingRule() bool {
	all, err := netlink.RuleList(unix.AF_INET)
	if err != nil || !slices.ContainsFunc(all, func(r netlink.Rule) bool { return r.Family == unix.AF_INET }) {
		return false
	}
	own, err := routingRules()
	return err == nil && len(own) < 2
}

func removeRoutingRules() error {
	own, err := routingRules()
	for _, rule := range own {
		err = errors.Join(err, netlink.RuleDel(&rule))
	}
	if err != nil {
		return fmt.Errorf("cannot remove the routing rule for the cluster network: %w", err)
	}
	return nil
}

// Diverted describes a route to another node that the kernel ignores because a routing rule takes precedence. It
// returns "" if there is none.
func Diverted() string {
	link, err := netlink.LinkByName(rules.Tunnel)
	if err != nil {
		return ""
	}
	routes, _ := netlink.RouteList(link, unix.AF_INET) // the next check retries
	for _, r := range routes {
		used, err := netlink.RouteGet(r.Dst.IP)
		if err != nil {
			return fmt.Sprintf("packets for cluster subnet %s are rejected: %v", r.Dst, err)
		}
		if len(used) > 0 && used[0].LinkIndex != r.LinkIndex {
			return fmt.Sprintf("packets for cluster subnet %s use routing table %d and bypass %s",
				r.Dst, used[0].Table, rules.Tunnel)
		}
	}
	return ""
}
