package lab

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology"
)

const (
	// startTimeout limits the wait for the first master.
	startTimeout = 2 * time.Minute
	// downTimeout limits the removal of a lab.
	downTimeout = 2 * time.Minute
)

// Cluster is a lab that a program uses to run a Piccolo cluster. The first host is the first master.
type Cluster struct {
	Script
	// Systemd selects Debian 13 boards, whose daemons run as services. Set it before Boot.
	Systemd bool
	// Base is the system of such boards, if not "trixie".
	Base string
	// DataMB is the size of each board's data disk, if not 0. Set it before Boot.
	DataMB int
	// Hosts is set by Boot.
	Hosts []*Host
	// Tokens holds a join token for each role. It is set by Init.
	Tokens map[topology.Role]string

	owner string
}

// NewCluster returns a cluster that will run binary. It starts nothing. A process can run one cluster per owner at a time.
func (s Script) NewCluster(owner, binary string) *Cluster {
	s.Binary = binary
	return &Cluster{Script: s.Own(owner, 1), owner: owner}
}

// Boot starts n boards on a "bridge" or "tap" switch. callTimeout limits each API call; 0 selects the client's default.
func (c *Cluster) Boot(ctx context.Context, n int, network string, callTimeout time.Duration) error {
	if err := c.EndOrphans(ctx, c.owner); err != nil {
		return err
	}
	up := []string{"up", strconv.Itoa(n), "--switch", network}
	if c.Systemd {
		up = append(up, "--base", cmp.Or(c.Base, "trixie"))
	}
	if c.DataMB != 0 {
		up = append(up, "--data-mb", strconv.Itoa(c.DataMB))
	}
	if err := c.Do(ctx, up...); err != nil {
		return err
	}
	for i := range n {
		h := c.Host(i+1, callTimeout)
		c.Hosts = append(c.Hosts, h)
		if !c.Systemd {
			continue
		}
		// A degraded system has finished booting too.
		if err := c.Do(ctx, "exec", h.Name, "--", "sh", "-c", "systemctl is-system-running --wait || true"); err != nil {
			return err
		}
	}
	return nil
}

// Do runs a lab command and discards its output.
func (c *Cluster) Do(ctx context.Context, args ...string) error {
	_, err := c.Run(ctx, nil, args...)
	return err
}

// Init creates the cluster on the first host, waits until it is Ready, and creates the join tokens.
func (c *Cluster) Init(ctx context.Context) error {
	first := c.Hosts[0]
	if err := c.Enrol(ctx, first, "init", "--advertise", first.Address); err != nil {
		return err
	}
	if err := first.NodeReady(ctx, startTimeout, first.Name); err != nil {
		return err
	}
	var err error
	c.Tokens, err = first.JoinTokens(ctx)
	return err
}

// JoinTokens creates a join token for each role.
func (h *Host) JoinTokens(ctx context.Context) (map[topology.Role]string, error) {
	conn, err := h.Client()
	if err != nil {
		return nil, err
	}
	tokens := map[topology.Role]string{}
	for _, role := range []topology.Role{topology.RoleMaster, topology.RoleSub} {
		created, err := conn.CreateToken(ctx, api.TokenRequest{Role: role, Description: "boards"})
		if err != nil {
			return nil, err
		}
		tokens[role] = created.Token
	}
	return tokens, nil
}

// Join starts `piccolo join` on h. The caller waits for the node to become Ready.
func (c *Cluster) Join(ctx context.Context, h *Host, role topology.Role) error {
	return c.Enrol(ctx, h, "join", FirstAddress, "--token", c.Tokens[role], "--role", string(role))
}

// Enrol runs `piccolo init` or `piccolo join`, as given in args, and leaves the daemon running.
func (c *Cluster) Enrol(ctx context.Context, h *Host, args ...string) error {
	args = append(args, "--name", h.Name)
	if c.Systemd {
		return c.Do(ctx, append([]string{"exec", h.Name, "--", "piccolo"}, args...)...)
	}
	return c.spawn(ctx, h, append(args, "--foreground")...)
}

// StartDaemon starts the daemon of a host that has already joined.
func (c *Cluster) StartDaemon(ctx context.Context, h *Host) error {
	if c.Systemd {
		return c.Do(ctx, "exec", h.Name, "--", "systemctl", "start", "piccolo.service")
	}
	return c.spawn(ctx, h, "run")
}

func (c *Cluster) spawn(ctx context.Context, h *Host, args ...string) error {
	command := []string{"exec", "-d", h.Name, "--"}
	if h.Link != "" {
		command = append(command, "env", "PICCOLO_LINK="+h.Link)
	}
	return c.Do(ctx, append(append(command, "piccolo"), args...)...)
}

// Down removes the lab, even if ctx is already canceled.
func (c *Cluster) Down(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), downTimeout)
	defer cancel()
	for _, h := range c.Hosts {
		h.Close()
	}
	return c.Do(ctx, "down")
}
