package daemon

import (
	"context"
	"sync"
	"time"

	"piccolo.io/piccolo/topology"
)

const (
	// returnKind marks a message with the ID of a node whose daemon is stopping while its containers keep running.
	returnKind = 'r'
	// returnTime is the timeout for notifying the masters, so that a lost master cannot delay shutdown.
	returnTime = 2 * time.Second
)

// announceReturn notifies the masters at shutdown that this node's containers keep running, so that they are not
// rescheduled while the service restarts.
func (d *daemon) announceReturn(ctx context.Context) error {
	<-ctx.Done()
	if d.opts.Stopping == nil || d.leaving.Load() || d.opts.Stopping() {
		return nil
	}
	sendCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), returnTime)
	defer cancel()
	var sending sync.WaitGroup
	defer sending.Wait()
	for _, n := range d.agent.View().Nodes {
		if n.Role != topology.RoleMaster || n.ID == d.m.ID {
			continue
		}
		sending.Go(func() {
			if err := d.mesh.Tell(sendCtx, n.ID, append([]byte{returnKind}, d.m.ID...)); err != nil {
				d.opts.Logger.Debug("cannot notify master of the daemon restart", "master", n.Name, "error", err)
			}
		})
	}
	return nil
}
