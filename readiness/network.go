package readiness

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"piccolo.io/piccolo/topology"
)

// dialTimeout bounds the wait for the master; a packet around the world needs
// a tenth of it, a SYN may be sent three times in it.
const dialTimeout = 3 * time.Second

// checkPorts binds each port for a moment. It can't tell who holds a taken
// one without looking into other processes; ss can.
func (c *Checker) checkPorts(ctx context.Context, _ Gate) finding {
	if len(c.opts.Ports) == 0 {
		return skip("none is to be free (a member's own daemon holds its ports)")
	}
	var free, taken, mend []string
	for _, p := range c.opts.Ports {
		_, port, _ := net.SplitHostPort(p.Addr)
		if err := bind(ctx, p); err != nil {
			taken = append(taken, fmt.Sprintf("%s (%s/%s): %s", p.Name, port, p.Network, bindProblem(err, p.Addr)))
			mend = append(mend, fmt.Sprintf("see who holds it with 'ss -Hlnp%c sport = :%s'", p.Network[0], port))
			continue
		}
		free = append(free, port+"/"+p.Network)
	}
	if len(taken) > 0 {
		return fail(strings.Join(mend, "; ")+"; stop it, or choose another port", "%s", strings.Join(taken, "; "))
	}
	return ok("%s free", strings.Join(free, ", "))
}

func bind(ctx context.Context, p Port) error {
	var lc net.ListenConfig
	if p.Network == "udp" {
		conn, err := lc.ListenPacket(ctx, "udp", p.Addr)
		if err != nil {
			return err
		}
		return conn.Close()
	}
	l, err := lc.Listen(ctx, "tcp", p.Addr)
	if err != nil {
		return err
	}
	return l.Close()
}

func bindProblem(err error, addr string) string {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return "in use"
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return "this machine does not have the address of " + addr
	case errors.Is(err, syscall.EACCES):
		return "not allowed; run this as root"
	}
	return err.Error()
}

func (c *Checker) checkMaster(ctx context.Context, _ Gate) finding {
	addr := c.opts.Master
	if addr == "" {
		return skip("no master was named: --master MASTER")
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	began := time.Now()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return fail(masterMend(err, addr), "%s can't be reached: %v", addr, err)
	}
	defer conn.Close()
	return ok("%s answers in %s", addr, roundTime(time.Since(began)))
}

func masterMend(err error, addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return fmt.Sprintf("nobody knows the name %s: use the master's IP address", host)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Sprintf("the board is there but nothing listens on port %s: look at 'piccolo status' on the master, and at the port", port)
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return fmt.Sprintf("there is no way to %s: check cable, Wi-Fi and 'ip route get %s'", host, host)
	}
	return fmt.Sprintf("no answer from %s: check that it is on, that 'ping %s' works and that no firewall blocks TCP port %s", host, host, port)
}

// checkGossip is left to `piccolo join`, which has the key by then and asks a master itself.
func (c *Checker) checkGossip(context.Context, Gate) finding {
	return skip("only `piccolo join` asks a master by UDP")
}

// OverlapMend is what to try where the cluster's network overlaps one of the board's.
const OverlapMend = "give the board's network another range, at its router; a new cluster can have another one with 'piccolo init --network'"

// checkClusterNetwork only warns: an app on one board works without.
func (c *Checker) checkClusterNetwork(context.Context, Gate) finding {
	if c.module("wireguard", "CONFIG_WIREGUARD") == featureAbsent && c.module("tun", "CONFIG_TUN") == featureAbsent {
		return warn("boot a kernel with CONFIG_WIREGUARD or CONFIG_TUN, such as your distribution's", "the kernel has neither WireGuard nor TUN; services reach each other on their own board only")
	}
	if c.opts.Diverted != nil {
		if found := c.opts.Diverted(); found != "" {
			return warn("'ip rule' shows the rule that comes before Piccolo's: exclude the cluster's range in the VPN that adds it", "%s", found)
		}
	}
	if c.opts.Overlap == nil {
		return ok("the kernel can join boards")
	}
	found, err := c.opts.Overlap()
	switch {
	case err != nil:
		return skip("the board's networks are not known: %v", err)
	case found != "":
		return warn(OverlapMend, "%s", found)
	}
	return ok("its range is free here")
}

// imageNames are the host names that images come with. They are valid, but
// the second board of the kind will have the same one.
var imageNames = []string{"raspberrypi", "debian", "ubuntu", "dietpi", "armbian", "orangepi"}

// checkHostname judges the name that the node is going to have: the one
// given, or the first label of the host name.
func (c *Checker) checkHostname(context.Context, Gate) finding {
	const mend = "hostnamectl set-hostname NAME, or choose another one with --name"
	name, err := c.nodeName()
	if err != nil {
		return fail(mend, "%v", err)
	}
	if problem := unusable(name); problem != "" {
		return fail(mend, "%s", problem)
	}
	if c.opts.Name == "" {
		if full, err := c.probe.hostname(); err == nil && net.ParseIP(full) != nil {
			return fail(mend, "the host name %q is an address", full)
		}
	}
	if slices.Contains(imageNames, name) {
		return warn(mend, "%q is the name that the image came with; the next board will have it too", name)
	}
	return ok("%q is valid", name)
}

// unusable says why name can't be a node's name, or "".
func unusable(name string) string {
	if err := topology.ValidateName(name); err != nil {
		return err.Error()
	}
	if name == "localhost" || name == "localdomain" {
		return "every machine has the name \"" + name + "\" for itself"
	}
	return ""
}
