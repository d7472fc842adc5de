package network

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network/rules"
)

// Altered describes a difference between the kernel and what Run has configured, or returns "" if there is none.
func (n *Network) Altered(ctx context.Context) (string, error) {
	return n.inspect(ctx, (*kernel).altered)
}

// DNSStopped describes why the containers' DNS queries no longer reach this node's server, or returns "" if they do.
func (n *Network) DNSStopped(ctx context.Context) (string, error) {
	return n.inspect(ctx, func(k *kernel) (string, error) {
		if k.names.at.IsValid() && k.names.works.Err() != nil {
			return "the DNS server or its nft process has exited", nil
		}
		return "", nil
	})
}

// Restore makes Run configure everything again, including the rules. It does not wait for that.
func (n *Network) Restore(context.Context) error {
	n.change(func() { n.reload = true })
	return nil
}

// errUnconfigured means that Run is retrying a failed update. OnFailure reports that.
var errUnconfigured = errors.New("the cluster network is not configured")

// inspect calls check between two updates, unless the node has no network.
func (n *Network) inspect(ctx context.Context, check func(*kernel) (string, error)) (found string, err error) {
	done := make(chan struct{})
	select {
	case n.inspections <- func(k *kernel) {
		defer close(done)
		switch {
		case k.partial:
			err = errUnconfigured
		case k.table != "":
			found, err = check(k)
		}
	}:
	case <-ctx.Done():
		return "", ctx.Err()
	}
	<-done
	return found, err
}

func (k *kernel) altered() (string, error) {
	links, err := netmon.ListLinks()
	if err != nil {
		return "", err
	}
	plan := k.applied
	switch exists, up := links.State(rules.Tunnel); {
	case !exists:
		return "tunnel " + rules.Tunnel + " was removed", nil
	case !up:
		return "tunnel " + rules.Tunnel + " was set down", nil
	case !links.HasAddress(rules.Tunnel, netip.PrefixFrom(plan.Range.Node(plan.Slot), 32)):
		return "tunnel " + rules.Tunnel + " lost its address", nil
	case !links.HasRoute("lo", plan.Range.Services()):
		return "the route to the service addresses was removed", nil
	case lacksRoutingRule():
		return "a routing rule of the cluster network was removed", nil
	}
	for _, other := range plan.Nodes {
		for _, part := range plan.Range.Parts(other.Slot) {
			if other.Slot != plan.Slot && !links.HasRoute(rules.Tunnel, part) {
				return fmt.Sprintf("the route to %s was removed", part), nil
			}
		}
	}
	have, err := netmon.CountRules(rules.Name)
	if err != nil || have == rules.Count(k.table) {
		return "", err
	}
	return "nftables table inet " + rules.Name + " was changed or removed", nil
}
