package runner

import (
	"context"
	"fmt"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// routesOf returns the routes of an instance. They are needed if it is on both the cluster network and a node-local
// network, whose gateway may have no route to the cluster, or if its outbound traffic is restricted.
func routesOf(i workload.Instance) (r podman.Routes, needed bool) {
	local := false
	for _, use := range i.Spec.Networks {
		name := workload.NetworkName(i.App, use.Name, i.Networks[use.Name])
		if r.Default == "" {
			r.Default = name
		}
		local = local || !use.Cluster
		if use.Cluster && i.Range.IsValid() && r.Via == "" {
			r.Via = name
			r.Ranges = i.Range.All()
		}
	}
	if !local {
		r.Via = ""
	}
	r.Filter = egressRules(i)
	return r, r.Via != "" || r.Filter != ""
}

// startRouted starts a container. Its routes, egress rules and names are set first, because its process may connect
// at once.
func (w *Runner) startRouted(ctx context.Context, c *podman.Container, i workload.Instance) error {
	id := c.ID
	if err := w.ensureParents(i); err != nil {
		return err
	}
	if err := w.initVolumes(ctx, id, i); err != nil {
		return err
	}
	if err := w.seedAnonymous(ctx, c, i); err != nil {
		return err
	}
	r, needsRoutes := routesOf(i)
	needsNames := namesChanged(c, i)
	if needsRoutes || needsNames {
		if err := w.opts.Podman.Init(ctx, id); err != nil {
			return err
		}
	}
	if needsNames {
		_ = w.opts.Podman.CorrectNames(ctx, id, namesOf(i)) // correctNames tries again, and logs the error
	}
	if needsRoutes {
		if r.Filter == "" {
			w.route(ctx, i.ID, id, r)
		} else if err := w.opts.Podman.Route(ctx, id, r); err != nil {
			return fmt.Errorf("cannot load its egress rules; check that nftables and util-linux are installed: %w", err)
		}
	}
	return w.opts.Podman.Start(ctx, id)
}

// route sets a container's routes. It only logs a failure, because the container still works on the node-local network.
func (w *Runner) route(ctx context.Context, instance, id string, r podman.Routes) {
	if err := w.opts.Podman.Route(ctx, id, r); err != nil && ctx.Err() == nil {
		w.opts.Logger.Warn("cannot set routes, so services on other nodes may be unreachable; "+
			"check that iproute2 and util-linux are installed", "instance", instance, "error", err)
	}
}

// restoreRoutes sets the routes of a container that this daemon did not start, or whose networks were reloaded. It
// reports whether it started an operation.
func (w *Runner) restoreRoutes(u *unit) bool {
	if u.routed.Equal(u.ctr.StartedAt) {
		return false
	}
	u.routed = u.ctr.StartedAt
	r, needed := routesOf(*u.want)
	if needed {
		id := u.ctr.ID
		w.operation(u, opRoute, w.inspects, operationTimeout, func(ctx context.Context) func() {
			w.route(ctx, u.id, id, r)
			return func() {}
		})
	}
	return needed
}
