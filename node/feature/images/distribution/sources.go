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
)

const (
	// neighbourAsk bounds the question to a neighbour how much of a blob it has, the
	// connection included: what cannot be reached must not hold up a pull.
	neighbourAsk = 3 * time.Second
	// guideAsk bounds the question to a master whom to fetch a blob from.
	guideAsk = 5 * time.Second
)

// link is a way to a node's blobs, kept for the next time. One without an id is to
// a master, whichever.
func (k *Images) link(address, id string) (*client.HTTP, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	key := id + "@" + address
	if c := k.links[key]; c != nil {
		return c, nil
	}
	o := pki.ClientOptions{Source: k.opts.Source, Clock: k.opts.Clock, Doubting: k.opts.Self.Role == topology.RoleMaster}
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

// blobFrom opens a blob at a node.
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
	var e *api.Error
	return errors.As(err, &e) && e.Kind == kind
}

// imageSource is a master that may have blobs, and knows who else has.
type imageSource struct {
	k *Images
	// node is empty where only the address is known.
	node    topology.Node
	address string
}

func (s imageSource) Name() string      { return cmp.Or(s.node.Name, s.address) }
func (s imageSource) Unreachable() bool { return !lives(s.node) }

func (s imageSource) Blob(ctx context.Context, digest string, offset int64) (io.ReadCloser, int64, error) {
	return s.k.blobFrom(ctx, s.address, "", digest, offset)
}

// Near asks it for neighbours that have a blob.
func (s imageSource) Near(ctx context.Context, digest string, not []string) ([]images.Neighbour, error) {
	c, err := s.k.link(s.address, "")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, guideAsk)
	defer cancel()
	list, err := c.BlobSources(ctx, digest, api.BlobSourcesRequest{Port: s.k.door.open(), Not: not[:min(len(not), api.MaxBlobNot)]})
	if err != nil {
		return nil, err
	}
	var out []images.Neighbour
	for _, n := range list.Nodes {
		out = append(out, neighbour{k: s.k, BlobNode: n})
	}
	return out, nil
}

// neighbour is a node of this node's network that may have blobs.
type neighbour struct {
	k *Images
	api.BlobNode
}

func (n neighbour) ID() string   { return n.BlobNode.ID }
func (n neighbour) Name() string { return n.BlobNode.Name }

// Unreachable is false: a master has just named it.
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

// masters other than this node, the one that it is attached to first: also where a
// router stands before that, and none advertises the address at which it is reached.
func (k *Images) masters() []imageSource {
	var out []imageSource
	near := k.opts.Attached()
	for _, n := range k.opts.View().Nodes {
		if n.Role != topology.RoleMaster || n.ID == k.opts.Self.ID || n.APIPort == 0 || n.Status == topology.StatusPending || n.Status == topology.StatusTerminating {
			continue
		}
		out = append(out, imageSource{k, n, workload.HostPort(n.IP, n.APIPort)})
	}
	isNear := func(s imageSource) bool { return s.address == near }
	if k.master == nil && near != "" && !slices.ContainsFunc(out, isNear) { // a master is attached to itself
		out = append(out, imageSource{k: k, address: near})
	}
	slices.SortStableFunc(out, func(a, b imageSource) int { return first(isNear(a), isNear(b)) })
	return out
}

// first orders what has a quality before what has not.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// sources of a blob: masters in this node's own network before others. All nodes
// of a network ask in the same order, so that they meet at the same master, which
// has the blob cross their uplink once; and not all blobs at the same one. Of the
// others, one that is reached only where none is advertised comes first: the advertised
// addresses are likely to lead nowhere from here.
func (k *Images) sources(digest string) []images.Source {
	list := k.masters()
	own := network(k.own())
	rank := func(s imageSource) uint64 {
		h := fnv.New64a()
		_, _ = h.Write([]byte(digest + s.node.ID)) // never fails
		return h.Sum64()
	}
	slices.SortStableFunc(list, func(a, b imageSource) int {
		return cmp.Or(first(lives(a.node), lives(b.node)), first(network(a.node.IP) == own, network(b.node.IP) == own), first(a.node.ID == "", b.node.ID == ""), cmp.Compare(rank(a), rank(b)))
	})
	var out []images.Source
	for _, s := range list {
		out = append(out, s)
	}
	return out
}

func lives(n topology.Node) bool { return !n.Reasons.Has(topology.ReasonUnreachable) }

// own is this node's address as the masters know it.
func (k *Images) own() string {
	for _, n := range k.opts.View().Nodes {
		if n.ID == k.opts.Self.ID {
			return n.IP
		}
	}
	return k.opts.Self.Address
}

// network is that of an address, as far as the address alone tells: 24 bits of
// IPv4, 64 of IPv6.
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

// place is where a node is: its network, and what stands between that and this
// master. Networks behind different routers may have the same addresses.
func place(n topology.Node, from netip.Addr) string {
	out := network(n.IP).String()
	if own, err := netip.ParseAddr(n.IP); err != nil || own.Unmap().WithZone("") != from.Unmap().WithZone("") {
		out += " behind " + from.Unmap().String()
	}
	return out
}

// Near names nodes in the place of a node that have a blob, or are getting it.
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
