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
	// askTimeout is the timeout for querying the status of other masters. It delays startup if they are all down.
	askTimeout = 1500 * time.Millisecond
	// browseTime is the duration of the mDNS query at startup. Responses arrive within 120 ms (RFC 6762, section 6).
	browseTime = 400 * time.Millisecond
)

// masterStatus is the status of the master at an address.
type masterStatus struct {
	address string
	workload.Standing
}

// statusTimeout is longer if this master's certificate seems to have expired. Its clock may be wrong, and only the
// others can correct it.
func (c *Controller) statusTimeout() time.Duration {
	if c.opts.Clock.Now().Before(c.opts.Source.Current().NotAfter) {
		return askTimeout
	}
	return masterconn.CallTimeout
}

// askAllMasters queries the status of the known masters. Unless all of them respond, it also queries masters found by
// mDNS, because a new router can change every address.
func (c *Controller) askAllMasters(ctx context.Context) []masterStatus {
	known := masterconn.Known(c.opts.Dir, c.m)
	if len(known) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.statusTimeout())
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
				if a := m.API.String(); m.Of(c.m.Fingerprint) && m.ID != c.m.ID &&
					!slices.Contains(asked, a) && len(asked) < len(known)+discovery.MaxElsewhere {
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

// askMasters queries the masters concurrently and omits those that do not respond in time. Only nodes with a master
// certificate are accepted.
func (c *Controller) askMasters(ctx context.Context, addresses []string, mine workload.Standing) []masterStatus {
	ctx, cancel := context.WithTimeout(ctx, c.statusTimeout())
	defer cancel()
	answers := make(chan *masterStatus, len(addresses))
	for _, address := range addresses {
		go func() { // exits when ctx is done
			s, err := c.askMaster(ctx, address, mine)
			if err != nil {
				c.logger.Debug("cannot get the status of another master", "address", address, "error", err)
				answers <- nil
				return
			}
			answers <- &masterStatus{address: address, Standing: s}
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

func (c *Controller) askMaster(
	ctx context.Context, address string, mine workload.Standing,
) (s workload.Standing, err error) {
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

// reachable returns the addresses of the other masters known from the view, the membership and discovery.
func (c *Controller) reachable() []string {
	return masterconn.Others(c.m, slices.Concat(c.opts.Node.View().Masters(), c.m.Masters, c.opts.Node.MastersSeen()))
}
