package network

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/network/names"
	"piccolo.io/piccolo/node/network/rules"
)

// NamesPort is the port of the DNS server on the node's cluster address.
const NamesPort = 7953

const namesTable = rules.Name + "_names"

// diversion redirects the DNS queries that containers send to their gateway from Podman's resolver to this one. The
// kernel removes an owned table when its owner exits, so Podman's resolver takes over when this process is gone. It is
// one line because `nft -i` runs each line separately.
const diversion = `table inet ` + namesTable + ` { flags owner; ` +
	`chain prerouting { type nat hook prerouting priority dstnat - 20; ` +
	`ip saddr %[1]s ip daddr %[1]s fib daddr type local meta l4proto { tcp, udp } th dport 53 dnat ip to %[2]s; }; }
`

// resolver runs the DNS server for this node's containers.
type resolver struct {
	server *names.Server
	logger *slog.Logger
	at     netip.AddrPort  // zero while stopped
	works  context.Context // canceled when the server or nft exits
	stop   func()
	// loaded reports whether the kernel has a table.
	loaded func(name string) (bool, error)
}

func newResolver(logger *slog.Logger) *resolver {
	return &resolver{server: names.NewServer(logger), logger: logger, stop: func() {}, loaded: netmon.TableThere}
}

// set updates the DNS records and starts the server if necessary. The node's cluster address must already be assigned.
func (r *resolver) set(ctx context.Context, s rules.State) error {
	r.server.Set(names.NewTable(s))
	at := netip.AddrPortFrom(s.Network.Range.Node(s.Network.Slot), NamesPort)
	if at == r.at && r.works.Err() == nil {
		return nil
	}
	r.close()
	ctx, cancel := context.WithCancel(ctx)
	owner := exec.CommandContext(ctx, "nft", "-i") // owns the table until it exits
	stderr := make(firstWrite, 1)
	owner.Stderr = stderr
	input, err := owner.StdinPipe()
	if err == nil {
		err = owner.Start()
	}
	if err != nil {
		cancel()
		return fmt.Errorf("cannot redirect container DNS queries: %w", err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		if err := r.server.Run(ctx, at); err != nil {
			r.logger.Error("DNS server failed: "+
				"containers resolve only the services that existed when they were created", "error", err)
		}
	})
	running.Go(func() {
		defer cancel()
		_ = owner.Wait() // killed on shutdown
	})
	r.at = at
	r.works = ctx
	r.stop = func() {
		cancel()
		running.Wait()
	}
	if _, err = io.WriteString(input, fmt.Sprintf(diversion, s.Ranges(), at)); err == nil {
		err = r.awaitTable(ctx, stderr)
	}
	if err != nil {
		r.close()
		return fmt.Errorf("cannot redirect container DNS queries: %w; "+
			"containers resolve only the services that existed when they were created", err)
	}
	return nil
}

// awaitTable waits until the diversion table is loaded. `nft -i` prints no confirmation, and keeps running after it
// rejects a line.
func (r *resolver) awaitTable(ctx context.Context, stderr <-chan string) error {
	timeout := time.After(nftTime)
	reason := "timed out waiting for nft to load the table"
	for {
		if there, err := r.loaded(namesTable); there || err != nil {
			return err
		}
		select {
		case text := <-stderr: // may be only a warning
			reason = fmt.Sprintf("nft rejected the table: %.300s", strings.TrimSpace(text))
			timeout = time.After(time.Second)
			stderr = nil
		case <-timeout:
			return errors.New(reason)
		case <-ctx.Done():
			return errors.New("nft or the DNS server exited")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// firstWrite is a Writer that buffers one write and discards others while it is full.
type firstWrite chan string

func (w firstWrite) Write(p []byte) (int, error) {
	select {
	case w <- string(p):
	default:
	}
	return len(p), nil
}

func (r *resolver) close() {
	r.stop()
	r.at = netip.AddrPort{}
	r.stop = func() {}
}
