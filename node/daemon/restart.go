package daemon

import (
	"context"
	"sync"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// returnKind begins a message that names a node whose daemon stops alone.
	returnKind = 'r'
	// returnTime bounds how long the masters are told: a stop must not wait for one that is lost.
	returnTime = 2 * time.Second
)

// announceReturn tells the masters, when the daemon ends, that this node's containers go on without it, so that nobody
// starts them elsewhere while the service restarts.
func (d *daemon) announceReturn(ctx context.Context) error {
	<-ctx.Done()
	if d.opts.Stopping == nil || d.leaving.Load() || d.opts.Stopping() {
		return nil
	}
	told, cancel := context.WithTimeout(context.WithoutCancel(ctx), returnTime)
	defer cancel()
	var sending sync.WaitGroup
	defer sending.Wait()
	for _, n := range d.agent.View().Nodes {
		if n.Role != topology.RoleMaster || n.ID == d.m.ID {
			continue
		}
		sending.Go(func() {
			if err := d.mesh.Tell(told, n.ID, append([]byte{returnKind}, d.m.ID...)); err != nil {
				d.opts.Logger.Debug("a master is not told that this node returns", "master", n.Name, "error", err)
			}
		})
	}
	return nil
}
