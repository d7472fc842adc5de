package netmon

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// reloadTime is how long another program gets to finish reloading the firewall before the rules are checked.
	reloadTime = time.Second
	// repairPause is the minimum interval between repairs, which keeps two programs from triggering each other in a
	// tight loop.
	repairPause = 10 * time.Second

	nftables = 10 // NFNL_SUBSYS_NFTABLES in linux/netfilter/nfnetlink.h
)

// FirewallLost calls repair whenever another program removes the containers' firewall rules, as "flush ruleset" and
// "iptables -F" do, until ctx is done. It relies on kernel notifications, so it requires CAP_NET_ADMIN and does not
// detect changes made with iptables-legacy.
func FirewallLost(ctx context.Context, logger *slog.Logger, repair func(context.Context) error) error {
	if _, err := containerRules(); err != nil {
		logger.Info("cannot watch for firewall changes", "error", err)
		<-ctx.Done()
		return nil
	}
	watch := func() error { return followFirewall(ctx, logger, repair) }
	return persist(ctx, logger, "firewall changes", watch, func() {})
}

// followFirewall implements FirewallLost for the lifetime of one subscription.
func followFirewall(ctx context.Context, logger *slog.Logger, repair func(context.Context) error) error {
	changes, err := subscribe("firewall changes", subscribeFirewall)
	if err != nil {
		return err
	}
	defer changes.close()
	known, err := containerRules()
	if err != nil {
		return err
	}
	lost := false
	none := false // a repair added no rules, as with macvlan or iptables-legacy
	var repaired time.Time
	check := time.After(0) // check for changes missed while unsubscribed; nil when no check is due
	for {
		select {
		case removed, open := <-changes.updates:
			if !open {
				return changes.ended()
			}
			for _, table := range known {
				lost = lost || table == removed
			}
			if check == nil {
				check = time.After(max(reloadTime, repairPause-time.Since(repaired)))
			}
			continue
		case <-check:
			check = nil
		case <-ctx.Done():
			return nil
		}
		now, err := containerRules()
		if err != nil {
			return err
		}
		none = none && len(now) == 0
		lost = lost || len(now) == 0 && !none && containersConnected()
		for rule := range known {
			_, there := now[rule]
			lost = lost || !there
		}
		if lost {
			logger.Warn("container firewall rules were removed, restoring them with Podman")
			err := repair(ctx)
			if err != nil && ctx.Err() == nil {
				logger.Error("containers may be unreachable; try: podman network reload --all", "error", err)
			}
			failed := err != nil
			if now, err = containerRules(); err != nil {
				return err
			}
			repaired = time.Now()
			lost = false
			none = !failed && len(now) == 0
		}
		known = now
	}
}

// subscribeFirewall sends the name of each deleted table to updates, and "" for other changes.
func subscribeFirewall(updates chan<- string, done <-chan struct{}, failed func(error)) error {
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return err
	}
	go func() { // exits when the subscription is closed
		<-done
		socket.Close()
	}()
	go func() { // exits when the socket is closed
		defer close(updates)
		for {
			messages, _, err := socket.Receive()
			if err != nil && !errors.Is(err, unix.ENOBUFS) { // a buffer overflow counts as a change
				failed(err)
				return
			}
			removed := []string{""}
			for _, m := range messages {
				if m.Header.Type != nftables<<8|unix.NFT_MSG_DELTABLE || len(m.Data) < nl.SizeofNfgenmsg {
					continue
				}
				if attributes, err := nl.ParseRouteAttrAsMap(m.Data[nl.SizeofNfgenmsg:]); err == nil {
					removed = append(removed, tableName(m.Data[0], attributes[unix.NFTA_TABLE_NAME].Value))
				}
			}
			for _, table := range removed {
				select {
				case updates <- table:
				case <-done:
					return
				}
			}
		}
	}()
	return nil
}

// tableName qualifies a table name with its address family, since each family has its own tables.
func tableName(family byte, name []byte) string {
	return fmt.Sprintf("%d %s", family, text(name))
}

// text converts a NUL-terminated kernel string.
func text(b []byte) string { return string(bytes.TrimRight(b, "\x00")) }

// podmanChains matches the permanent chains of netavark, Podman's network backend, that the base chains jump to.
var podmanChains = lean.Regexp(`NETAVARK(-HOSTPORT-DNAT|[-_](FORWARD|INPUT|ISOLATION))`)

// containerRules returns the rules that jump to Podman's chains, each mapped to its table.
func containerRules() (map[string]string, error) {
	all, err := listFirewall(unix.NFT_MSG_GETRULE)
	rules := map[string]string{}
	for _, r := range all {
		chain := r.attributes[unix.NFTA_RULE_CHAIN].Value
		if podmanChains.Compiled().Match(r.attributes[unix.NFTA_RULE_EXPRESSIONS].Value) &&
			!podmanChains.Compiled().Match(chain) {
			table := tableName(r.family, r.attributes[unix.NFTA_RULE_TABLE].Value)
			rules[fmt.Sprintf("%s %s %x", table, text(chain), r.attributes[unix.NFTA_RULE_HANDLE].Value)] = table
		}
	}
	return rules, err
}

// firewallItem is an nftables rule, chain or table as returned by the kernel.
type firewallItem struct {
	family     byte
	attributes map[uint16]syscall.NetlinkRouteAttr
}

// dump repeats a request until two results in a row have the same length. The kernel resumes a long dump by
// position, and also counts the objects of unfinished transactions, so it may skip or repeat some without
// reporting an interruption.
func dump(request *nl.NetlinkRequest) ([][]byte, error) {
	last := -1
	for range 20 {
		rows, err := request.Execute(unix.NETLINK_NETFILTER, 0)
		if errors.Is(err, nl.ErrDumpInterrupted) {
			continue
		}
		if err != nil || len(rows) == last {
			return rows, err
		}
		last = len(rows)
	}
	return nil, nl.ErrDumpInterrupted
}

// listFirewall dumps the objects of all tables. question is the netlink message type.
func listFirewall(question int) ([]firewallItem, error) {
	request := nl.NewNetlinkRequest(nftables<<8|question, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{})
	rows, err := dump(request)
	if err != nil {
		return nil, fmt.Errorf("list firewall ruleset: %w", err)
	}
	var all []firewallItem
	for _, row := range rows {
		attributes, err := nl.ParseRouteAttrAsMap(row[nl.SizeofNfgenmsg:])
		if err != nil {
			return nil, fmt.Errorf("parse firewall ruleset: %w", err)
		}
		all = append(all, firewallItem{family: row[0], attributes: attributes})
	}
	return all, nil
}

// containersConnected reports whether any container has its own network namespace.
func containersConnected() bool {
	names, _ := filepath.Glob("/run/netns/netns-*")
	return len(names) > 0
}

// changesPause is the minimum interval between callbacks from FirewallChanged, which keeps two programs from triggering
// each other in a tight loop.
const changesPause = time.Second

// FirewallChanged calls changed once at the start and after each firewall change, until ctx is done. Errors from
// changed are logged.
func FirewallChanged(ctx context.Context, logger *slog.Logger, changed func(context.Context) error) error {
	return persist(ctx, logger, "firewall changes", func() error {
		changes, err := subscribe("firewall changes", subscribeFirewall)
		if err != nil {
			return err
		}
		defer changes.close()
		var called time.Time
		due := time.After(0) // nil when no call is due
		for {
			select {
			case _, open := <-changes.updates:
				if !open {
					return changes.ended()
				}
				if due == nil {
					due = time.After(max(0, changesPause-time.Since(called)))
				}
			case <-due:
				due = nil
				called = time.Now()
				if err := changed(ctx); err != nil && ctx.Err() == nil {
					logger.Error("the firewall may block container traffic", "error", err)
				}
			case <-ctx.Done():
				return nil
			}
		}
	}, func() {})
}

// TableThere reports whether an inet table with the given name exists.
func TableThere(name string) (bool, error) {
	all, err := listFirewall(unix.NFT_MSG_GETTABLE)
	if err != nil {
		return false, fmt.Errorf("look up firewall table: %w", err)
	}
	return slices.ContainsFunc(all, func(table firewallItem) bool {
		return table.family == unix.NFPROTO_INET && text(table.attributes[unix.NFTA_TABLE_NAME].Value) == name
	}), nil
}

// CountRules returns the number of rules in the inet table with the given name.
func CountRules(table string) (int, error) {
	request := nl.NewNetlinkRequest(nftables<<8|unix.NFT_MSG_GETRULE, unix.NLM_F_DUMP)
	request.AddData(&nl.Nfgenmsg{NfgenFamily: unix.NFPROTO_INET})
	request.AddData(nl.NewRtAttr(unix.NFTA_RULE_TABLE, nl.ZeroTerminated(table)))
	rows, err := dump(request)
	return len(rows), err
}

// Closed returns the chains that have a drop policy, like those of Docker and ufw, and no rule with Mark. Each has the
// form "ip filter FORWARD".
func Closed() (forward, input []string, err error) {
	chains, err := listFirewall(unix.NFT_MSG_GETCHAIN)
	if err != nil {
		return nil, nil, err
	}
	rules, err := listFirewall(unix.NFT_MSG_GETRULE)
	if err != nil {
		return nil, nil, err
	}
	open := map[string]bool{}
	for _, r := range rules {
		if marked(r) {
			open[chainOf(r, unix.NFTA_RULE_TABLE, unix.NFTA_RULE_CHAIN)] = true
		}
	}
	for _, c := range chains {
		hook, err := nl.ParseRouteAttrAsMap(c.attributes[unix.NFTA_CHAIN_HOOK].Value)
		if err != nil {
			return nil, nil, fmt.Errorf("parse firewall chains: %w", err)
		}
		drops := bytes.Equal(c.attributes[unix.NFTA_CHAIN_POLICY].Value, nl.BEUint32Attr(0)) // NF_DROP
		chain := chainOf(c, unix.NFTA_CHAIN_TABLE, unix.NFTA_CHAIN_NAME)
		if !drops || open[chain] || families[c.family] == "" ||
			text(c.attributes[unix.NFTA_CHAIN_TYPE].Value) != "filter" {
			continue
		}
		switch at := hook[unix.NFTA_HOOK_HOOKNUM].Value; {
		case bytes.Equal(at, nl.BEUint32Attr(unix.NF_INET_FORWARD)):
			forward = append(forward, chain)
		case bytes.Equal(at, nl.BEUint32Attr(unix.NF_INET_LOCAL_IN)):
			input = append(input, chain)
		}
	}
	return forward, input, nil
}

// Marked returns the rules that have Mark, in the form "ip filter FORWARD handle 12".
func Marked() ([]string, error) {
	rules, err := listFirewall(unix.NFT_MSG_GETRULE)
	var out []string
	for _, r := range rules {
		if marked(r) {
			chain := chainOf(r, unix.NFTA_RULE_TABLE, unix.NFTA_RULE_CHAIN)
			handle := binary.BigEndian.Uint64(r.attributes[unix.NFTA_RULE_HANDLE].Value)
			out = append(out, fmt.Sprintf("%s handle %d", chain, handle))
		}
	}
	return out, err
}

// families are the address families that container traffic passes through.
var families = map[byte]string{unix.NFPROTO_INET: "inet", unix.NFPROTO_IPV4: "ip"}

func marked(rule firewallItem) bool {
	return bytes.Contains(rule.attributes[unix.NFTA_RULE_USERDATA].Value, []byte(Mark+"\x00"))
}

func chainOf(i firewallItem, table, chain uint16) string {
	return families[i.family] + " " + text(i.attributes[table].Value) + " " + text(i.attributes[chain].Value)
}
