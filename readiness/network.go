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

// dialTimeout is the timeout for connecting to the master. It is ten times a round trip around the world, and allows
// for SYN retransmissions.
const dialTimeout = 3 * time.Second

// checkPorts briefly binds each port. Finding the owner of a used port would require inspecting other processes, so the
// remedy suggests ss.
func (c *Checker) checkPorts(ctx context.Context, _ Gate) finding {
	if len(c.opts.Ports) == 0 {
		return skip("no ports to check (on a node, the daemon itself uses them)")
	}
	var free, taken, remedy []string
	for _, p := range c.opts.Ports {
		_, port, _ := net.SplitHostPort(p.Addr)
		if err := bind(ctx, p); err != nil {
			taken = append(taken, fmt.Sprintf("%s (%s/%s): %s", p.Name, port, p.Network, bindProblem(err, p.Addr)))
			remedy = append(remedy, fmt.Sprintf("find the process with 'ss -Hlnp%c sport = :%s'", p.Network[0], port))
			continue
		}
		free = append(free, port+"/"+p.Network)
	}
	if len(taken) > 0 {
		return fail(strings.Join(remedy, "; ")+"; stop it, or choose another port", "%s", strings.Join(taken, "; "))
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
		return "address " + addr + " is not available on this machine"
	case errors.Is(err, syscall.EACCES):
		return "permission denied; run this as root"
	}
	return err.Error()
}

func (c *Checker) checkMaster(ctx context.Context, _ Gate) finding {
	addr := c.opts.Master
	if addr == "" {
		return skip("no master specified: use --master MASTER")
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	began := time.Now()
	conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return fail(masterRemedy(err, addr), "cannot reach %s: %v", addr, err)
	}
	defer conn.Close()
	return ok("%s responded in %s", addr, roundTime(time.Since(began)))
}

func masterRemedy(err error, addr string) string {
	host, port, _ := net.SplitHostPort(addr)
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return fmt.Sprintf("cannot resolve %s: use the master's IP address", host)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Sprintf("the host is up but nothing is listening on port %s: check the port number, "+
			"and run 'piccolo status' on the master", port)
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return fmt.Sprintf("no route to %s: check the cable, Wi-Fi and 'ip route get %s'", host, host)
	}
	return fmt.Sprintf("no response from %s: "+
		"check that it is powered on, that 'ping %s' works and that no firewall blocks TCP port %s", host, host, port)
}

// checkGossip is a placeholder. `piccolo join` performs the check itself, once it has the gossip key.
func (c *Checker) checkGossip(context.Context, Gate) finding {
	return skip("only `piccolo join` tests UDP to a master")
}

// OverlapMend is the remedy for a cluster network that overlaps one of the board's networks.
const OverlapMend = "change the local network's address range on its router, " +
	"or create the cluster with another range: 'piccolo init --network'"

// checkClusterNetwork only warns, because an app on a single node works without the cluster network.
func (c *Checker) checkClusterNetwork(context.Context, Gate) finding {
	if c.module("wireguard", "CONFIG_WIREGUARD") == featureAbsent && c.module("tun", "CONFIG_TUN") == featureAbsent {
		return warn("boot a kernel with CONFIG_WIREGUARD or CONFIG_TUN, such as your distribution's",
			"the kernel has neither WireGuard nor TUN; services can only reach services on the same node")
	}
	if c.opts.Diverted != nil {
		if found := c.opts.Diverted(); found != "" {
			return warn("run 'ip rule' to find the rule that precedes Piccolo's, "+
				"then exclude the cluster's range in the VPN that adds it", "%s", found)
		}
	}
	if c.opts.Overlap == nil {
		return ok("the kernel supports the cluster network")
	}
	found, err := c.opts.Overlap()
	switch {
	case err != nil:
		return skip("cannot list the board's networks: %v", err)
	case found != "":
		return warn(OverlapMend, "%s", found)
	}
	return ok("no local network overlaps the cluster's range")
}

// imageNames are the default hostnames of common OS images. They are valid, but a second board would have the same one.
var imageNames = []string{"raspberrypi", "debian", "ubuntu", "dietpi", "armbian", "orangepi"}

// checkHostname validates the node's future name: Options.Name, or the first label of the hostname.
func (c *Checker) checkHostname(context.Context, Gate) finding {
	const remedy = "hostnamectl set-hostname NAME, or choose another name with --name"
	name, err := c.nodeName()
	if err != nil {
		return fail(remedy, "%v", err)
	}
	if err := topology.ValidateName(name); err != nil {
		return fail(remedy, "%v", err)
	}
	if name == "localhost" || name == "localdomain" {
		return fail(remedy, "the name %q is reserved for the local machine", name)
	}
	if c.opts.Name == "" {
		if full, err := c.probe.hostname(); err == nil && net.ParseIP(full) != nil {
			return fail(remedy, "the hostname %q is an IP address", full)
		}
	}
	if slices.Contains(imageNames, name) {
		return warn(remedy, "%q is the OS image's default name; other boards will have the same one", name)
	}
	return ok("%q is valid", name)
}
