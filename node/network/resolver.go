package network

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os/exec"
	"sync"

	"piccolo.io/piccolo/node/network/names"
	"piccolo.io/piccolo/node/network/rules"
)

// NamesPort is where questions for names are answered, on this node's own address.
const NamesPort = 7953

// diversion leads the questions of containers here instead of to Podman's resolver. The kernel
// removes a table with an owner when that ends, so that Podman answers again when this process
// is gone. It is one line: `nft -i` carries out each by itself.
const diversion = `table inet ` + rules.Name + `_names { flags owner; chain prerouting { type nat hook prerouting priority dstnat - 20; ` +
	`ip saddr %[1]s fib daddr type local meta l4proto { tcp, udp } th dport 53 dnat ip to %[2]s; }; }
`

// resolver answers this node's containers that ask for names.
type resolver struct {
	server *names.Server
	logger *slog.Logger
	at     netip.AddrPort  // zero while it does not run
	works  context.Context // ends when it does by itself
	stop   func()
}

func newResolver(logger *slog.Logger) *resolver {
	return &resolver{server: names.NewServer(logger), logger: logger, stop: func() {}}
}

// set takes what is there now. The node's own address must be there.
func (r *resolver) set(ctx context.Context, s rules.State) error {
	r.server.Set(names.NewTable(s))
	at := netip.AddrPortFrom(s.Network.Range.Node(s.Network.Slot), NamesPort)
	if at == r.at && r.works.Err() == nil {
		return nil
	}
	r.close()
	ctx, cancel := context.WithCancel(ctx)
	owner := exec.CommandContext(ctx, "nft", "-i") // it owns the table as long as it lives
	input, err := owner.StdinPipe()
	if err == nil {
		err = owner.Start()
	}
	if err != nil {
		cancel()
		return fmt.Errorf("have containers ask here for names: %w", err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		if err := r.server.Run(ctx, at); err != nil {
			r.logger.Error("containers find by name only what was there when they were made", "error", err)
		}
	})
	running.Go(func() {
		defer cancel()
		_ = owner.Wait() // it is killed
	})
	r.at, r.works, r.stop = at, ctx, func() { cancel(); running.Wait() }
	if _, err := io.WriteString(input, fmt.Sprintf(diversion, s.Network.Range, at)); err != nil {
		r.close()
		return fmt.Errorf("have containers ask here for names: %w", err)
	}
	return nil
}

func (r *resolver) close() {
	r.stop()
	r.at, r.stop = netip.AddrPort{}, func() {}
}
