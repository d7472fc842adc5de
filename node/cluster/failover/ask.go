package failover

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/workload"
)

const (
	// askTimeout bounds the question to the other masters how they stand. A
	// master whose others are all away waits so long at its start.
	askTimeout = 1500 * time.Millisecond
	// browseTime is how long a master asks its network at its start. Answers come
	// within 120 ms (RFC 6762, section 6).
	browseTime = 400 * time.Millisecond
)

// masterStatus is how a master at an address stands.
type masterStatus struct {
	address string
	workload.Standing
}

// askAllMasters asks the masters that this node knows how they stand, and, while
// one of them does not answer, those that its network names: after a new router
// nobody is where he was.
func (c *Controller) askAllMasters(ctx context.Context) []masterStatus {
	known := masterconn.Known(c.opts.Dir, c.m)
	if len(known) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	mine := workload.Standing{Epoch: c.epoch()}
	var mu sync.Mutex
	var out []masterStatus
	var all sync.WaitGroup
	if !c.opts.Node.Address().IsLoopback() && !c.opts.Config.NoDiscovery {
		all.Go(func() {
			asked := slices.Clone(known)
			browsing, cancel := context.WithTimeout(ctx, browseTime)
			defer cancel()
			err := mdns.Browse(browsing, func(m mdns.Master) {
				if a := m.API.String(); m.Of(c.m.Fingerprint) && m.ID != c.m.ID && !slices.Contains(asked, a) && len(asked) < len(known)+discovery.MaxElsewhere {
					asked = append(asked, a)
					all.Go(func() {
						near := c.askMasters(ctx, []string{a}, mine)
						mu.Lock()
						defer mu.Unlock()
						out = append(out, near...)
					})
				}
			})
			if err != nil {
				c.logger.Debug("no masters found on this network", "error", err)
			}
		})
	}
	answered := c.askMasters(ctx, known, mine)
	if len(answered) == len(known) {
		cancel()
	}
	all.Wait()
	return append(out, answered...)
}

// askMasters asks all at once how they stand; who does not answer in time is left
// out. Only the word of a node with a master's certificate counts.
func (c *Controller) askMasters(ctx context.Context, addresses []string, mine workload.Standing) []masterStatus {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answers := make(chan *masterStatus, len(addresses))
	for _, address := range addresses {
		go func() { // ends with ctx
			s, err := c.askMaster(ctx, address, mine)
			if err != nil {
				c.logger.Debug("another master does not say how it stands", "address", address, "error", err)
				answers <- nil
				return
			}
			answers <- &masterStatus{address, s}
		}()
	}
	var out []masterStatus
	for range addresses {
		if s := <-answers; s != nil {
			out = append(out, *s)
		}
	}
	return out
}

func (c *Controller) askMaster(ctx context.Context, address string, mine workload.Standing) (s workload.Standing, err error) {
	link, err := c.opts.Links.Dial(ctx, address)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, link.Close()) }()
	if s, err = link.Stand(ctx, mine); err == nil {
		c.opts.Node.CompareClocks(link, s)
	}
	return s, err
}

// reachable are the addresses of the other masters that this node knows of now,
// through its agent or its networks.
func (c *Controller) reachable() []string {
	return masterconn.Others(c.m, slices.Concat(c.opts.Node.View().Masters(), c.m.Masters, c.opts.Node.MastersSeen()))
}
