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

// NamesPort is where questions for names are answered, on this node's own address.
const NamesPort = 7953

const namesTable = rules.Name + "_names"

// diversion sends the queries that containers address to their gateway here instead of to Podman's
// resolver. The kernel removes a table with an owner when that exits, so Podman answers again when
// this process is gone. It is one line, because `nft -i` runs each line separately.
const diversion = `table inet ` + namesTable + ` { flags owner; chain prerouting { type nat hook prerouting priority dstnat - 20; ` +
	`ip saddr %[1]s ip daddr %[1]s fib daddr type local meta l4proto { tcp, udp } th dport 53 dnat ip to %[2]s; }; }
`

// resolver answers this node's containers that ask for names.
type resolver struct {
	server *names.Server
	logger *slog.Logger
	at     netip.AddrPort  // zero while it does not run
	works  context.Context // ends when it does by itself
	stop   func()
	// loaded reports whether the kernel has a table.
	loaded func(name string) (bool, error)
}

func newResolver(logger *slog.Logger) *resolver {
	return &resolver{server: names.NewServer(logger), logger: logger, stop: func() {}, loaded: netmon.TableThere}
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
	complaints := make(firstWrite, 1)
	owner.Stderr = complaints
	input, err := owner.StdinPipe()
	if err == nil {
		err = owner.Start()
	}
	if err != nil {
		cancel()
		return fmt.Errorf("divert the containers' DNS queries: %w", err)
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
	if _, err = io.WriteString(input, fmt.Sprintf(diversion, s.Ranges(), at)); err == nil {
		err = r.awaitTable(ctx, complaints)
	}
	if err != nil {
		r.close()
		return fmt.Errorf("divert the containers' DNS queries: %w; until then they resolve only the services that existed when they were created", err)
	}
	return nil
}

// awaitTable returns when the diversion is in the kernel. `nft -i` confirms nothing, and keeps
// running after a line that it rejects.
func (r *resolver) awaitTable(ctx context.Context, complaints <-chan string) error {
	timeout, complaint := time.After(nftTime), "nft has not loaded the table"
	for {
		if there, err := r.loaded(namesTable); there || err != nil {
			return err
		}
		select {
		case text := <-complaints: // it may be a mere warning
			complaint, timeout = fmt.Sprintf("nft rejects the table: %.300s", strings.TrimSpace(text)), time.After(time.Second)
			complaints = nil
		case <-timeout:
			return errors.New(complaint)
		case <-ctx.Done():
			return errors.New("nft or the name server has exited")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// firstWrite keeps what is written while it is empty, and discards the rest.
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
	r.at, r.stop = netip.AddrPort{}, func() {}
}
