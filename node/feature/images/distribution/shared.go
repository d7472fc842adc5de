package distribution

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// sharedImages returns the images of the plan's services that run on several nodes.
func sharedImages(p workload.Plan) (refs []string) {
	if p.Network == nil {
		return nil
	}
	all := slices.Concat(p.Instances, p.Standby)
	for _, v := range p.Network.Services {
		if !slices.ContainsFunc(v.Endpoints, func(e workload.Endpoint) bool { return e.Slot != v.Endpoints[0].Slot }) {
			continue
		}
		for _, i := range all {
			if i.App == v.App && i.Service == v.Name {
				refs = append(refs, i.Spec.Images()...)
			}
		}
	}
	return refs
}

// sharing implements images.LocalOptions.Sharing. A shared layer is written to the disk once more, so
// an image is shared only if another node needs it too and there is space. A sub does not share while
// a container may need its port.
func (k *Images) sharing(ref string) images.NearFunc {
	k.mu.Lock()
	shared := slices.Contains(k.shared, ref) && (k.master != nil || !k.portClaimed)
	k.mu.Unlock()
	if free, size, err := disk.Space(k.opts.Dir); !shared || err != nil || free < size/5 {
		return nil
	}
	return func(ctx context.Context, digest string, not []string) ([]images.Neighbour, error) {
		guides := k.guides() // a master must choose the same guide as its neighbors
		if len(guides) == 0 {
			return nil, nil
		}
		return k.rank(guides, digest)[0].near(ctx, digest, not, true)
	}
}

// guides is like masters, but includes this node, first, if it is a master.
func (k *Images) guides() []imageSource {
	guides := k.masters()
	for _, n := range k.opts.View().Nodes {
		if n.ID == k.opts.Self.ID && n.Role == topology.RoleMaster {
			guides = slices.Insert(guides, 0, imageSource{k: k, node: n, address: workload.HostPort(n.IP, n.APIPort)})
		}
	}
	return guides
}
