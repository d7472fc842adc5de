package distribution

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"net/netip"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// neighbourAsk is the timeout for a progress query to a neighbor, including the dial. An unreachable neighbor must
	// not delay a pull.
	neighbourAsk = 3 * time.Second
	// guideAsk is the timeout for asking a master for a blob's sources.
	guideAsk = 5 * time.Second
)

// link returns a cached client for a node's blobs. If id is empty, the client accepts any master.
func (k *Images) link(address, id string) (*client.HTTP, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := id + "@" + address
	if c := k.links[key]; c != nil {
		return c, nil
	}
	o := pki.ClientOptions{
		Source:   k.opts.Source,
		Clock:    k.opts.Clock,
		Doubting: k.opts.Self.Role == topology.RoleMaster,
	}
	config, err := pki.ClientTLS(o)
	if id != "" {
		config, err = pki.NeighbourTLS(o, id)
	}
	if err != nil {
		return nil, err
	}
	c, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + address, TLS: config})
	if err == nil {
		k.links[key] = c
	}
	return c, err
}

func (k *Images) blobFrom(ctx context.Context, address, id, digest string, offset int64) (io.ReadCloser, int64, error) {
	c, err := k.link(address, id)
	if err != nil {
		return nil, 0, err
	}
	body, size, err := c.Blob(ctx, digest, offset)
	if isKind(err, api.KindNotFound) {
		return nil, 0, fmt.Errorf("%w: %w", images.ErrNotFound, err)
	}
	if isKind(err, api.KindConflict) {
		return nil, 0, fmt.Errorf("%w: %w", images.ErrOffset, err)
	}
	return body, size, err
}

func isKind(err error, kind api.Kind) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Kind == kind
}

// imageSource is a master that may have blobs and knows which other nodes have them.
type imageSource struct {
	k *Images
	// node is zero if only the address is known.
	node    topology.Node
	address string
}

func (s imageSource) Name() string      { return cmp.Or(s.node.Name, s.address) }
func (s imageSource) Unreachable() bool { return !reachable(s.node) }

func (s imageSource) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	return s.k.blobFrom(ctx, s.address, "", digest, offset)
}

// Near asks the master for neighbors that have a blob.
func (s imageSource) Near(ctx context.Context, digest string, not []string) ([]images.Neighbour, error) {
	return s.near(ctx, digest, not, false)
}

func (s imageSource) near(ctx context.Context, digest string, not []string, registry bool) ([]images.Neighbour, error) {
	c, err := s.k.link(s.address, "")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, guideAsk)
	defer cancel()
	list, err := c.BlobSources(ctx, digest, api.BlobSourcesRequest{
		Port:     s.k.blobs.open(),
		Not:      not[:min(len(not), api.MaxBlobNot)],
		Registry: registry,
	})
	if err != nil {
		return nil, err
	}
	var out []images.Neighbour
	for _, n := range list.Nodes {
		out = append(out, neighbour{k: s.k, BlobNode: n})
	}
	return out, nil
}

// neighbour is a node on the local network that may have blobs.
type neighbour struct {
	k *Images
	api.BlobNode
}

func (n neighbour) ID() string   { return n.BlobNode.ID }
func (n neighbour) Name() string { return n.BlobNode.Name }

// Unreachable returns false, because a master has just suggested this node.
func (n neighbour) Unreachable() bool { return false }

func (n neighbour) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	return n.k.blobFrom(ctx, n.Address, n.BlobNode.ID, digest, offset)
}

func (n neighbour) Progress(ctx context.Context, digest string) (have int64, whole, coming bool, err error) {
	c, err := n.k.link(n.Address, n.BlobNode.ID)
	if err != nil {
		return 0, false, false, err
	}
	ctx, cancel := context.WithTimeout(ctx, neighbourAsk)
	defer cancel()
	u, err := c.BlobUpload(ctx, digest)
	return u.Offset, u.Complete, u.Coming, err
}

// masters returns the other masters, with the attached master first. That master is included even if it is behind a
// router and no master advertises the address used to reach it.
func (k *Images) masters() []imageSource {
	var out []imageSource
	near := k.opts.Attached()
	for _, n := range k.opts.View().Nodes {
		otherMaster := n.Role == topology.RoleMaster && n.ID != k.opts.Self.ID
		joiningOrLeaving := n.Status == topology.StatusPending || n.Status == topology.StatusTerminating
		if !otherMaster || n.APIPort == 0 || joiningOrLeaving {
			continue
		}
		out = append(out, imageSource{k: k, node: n, address: workload.HostPort(n.IP, n.APIPort)})
	}
	isNear := func(s imageSource) bool { return s.address == near }
	// Skipped on a master, which is attached to itself.
	if k.master == nil && near != "" && !slices.ContainsFunc(out, isNear) {
		out = append(out, imageSource{k: k, address: near})
	}
	lean.SortStableFunc(out, func(a, b imageSource) int { return first(isNear(a), isNear(b)) })
	return out
}

// first is a comparison function that sorts true before false.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// sources returns the masters to try for a blob.
func (k *Images) sources(digest string) (out []images.Source) {
	for _, s := range k.rank(k.masters(), digest) {
		out = append(out, s)
	}
	return out
}

// rank sorts the masters to ask for a blob, those on the local network first. Ties are broken by a hash of the
// digest: all nodes on a network then pick the same master, so the blob crosses their uplink once, and different blobs
// use different masters. Among remote masters, an unadvertised address comes first, because the advertised ones are
// then probably unreachable.
func (k *Images) rank(list []imageSource, digest string) []imageSource {
	own := network(k.own())
	rank := func(s imageSource) uint64 {
		h := fnv.New64a()
		_, _ = h.Write([]byte(digest + s.node.ID)) // never fails
		return h.Sum64()
	}
	lean.SortStableFunc(list, func(a, b imageSource) int {
		return cmp.Or(
			first(reachable(a.node), reachable(b.node)),
			first(network(a.node.IP) == own, network(b.node.IP) == own),
			first(a.node.ID == "", b.node.ID == ""),
			cmp.Compare(rank(a), rank(b)),
		)
	})
	return list
}

func reachable(n topology.Node) bool { return !n.Reasons.Has(topology.ReasonUnreachable) }

// own returns this node's address as the masters know it.
func (k *Images) own() string {
	for _, n := range k.opts.View().Nodes {
		if n.ID == k.opts.Self.ID {
			return n.IP
		}
	}
	return k.opts.Self.Address
}

// network guesses the subnet of an address: /24 for IPv4 and /64 for IPv6.
func network(ip string) netip.Prefix {
	a, err := netip.ParseAddr(ip)
	if err != nil {
		return netip.Prefix{}
	}
	bits := 64
	if a = a.Unmap().WithZone(""); a.Is4() {
		bits = 24
	}
	p, _ := a.Prefix(bits)
	return p
}

// place identifies a node's site by its subnet and, behind NAT, by the source address that this master sees. Networks
// behind different routers may use the same subnet.
func place(n topology.Node, from netip.Addr) string {
	out := network(n.IP).String()
	if own, err := netip.ParseAddr(n.IP); err != nil || own.Unmap().WithZone("") != from.Unmap().WithZone("") {
		out += " behind " + from.Unmap().String()
	}
	return out
}

// Near returns the nodes at n's site that have a blob or are downloading it.
func (k *Images) Near(digest string, n topology.Node, from netip.Addr, r api.BlobSourcesRequest) []api.BlobNode {
	who := images.Sharer{ID: n.ID, Name: n.Name}
	if r.Port > 0 {
		who.Address = workload.HostPort(n.IP, r.Port)
	}
	var out []api.BlobNode
	for _, s := range k.shares.Ask(place(n, from), digest, who, r.Not) {
		out = append(out, api.BlobNode{ID: s.ID, Name: s.Name, Address: s.Address})
	}
	return out
}
