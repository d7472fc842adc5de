package store

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// Options configures a Member.
type Options struct {
	// Name is the member's name, which is the node ID. Required.
	Name string
	// Dir is etcd's data directory. It is created with mode 0700 if missing. Required.
	Dir string
	// PeerListen is the "IP:port" on which this member accepts connections from other masters. Required.
	PeerListen string
	// PeerAdvertise is the "IP:port" that other masters dial. Default: PeerListen, which must then be a specific
	// address.
	PeerAdvertise string
	// PeerTLS is required unless PeerListen is a loopback address.
	PeerTLS PeerTLS
	// Join lists the "IP:port" addresses of members of an existing cluster; one reachable member is enough. This
	// member's Name and PeerAdvertise must have been added there with AddLearner. If Join is empty, the member creates
	// a new cluster. Join and InitialCluster are used only if Dir is empty.
	Join []string
	// InitialCluster maps the name of every initial member, including this one, to its PeerAdvertise when several
	// members create a cluster together. Default: only this member.
	InitialCluster map[string]string
	// Sealer encrypts every value. Its key file must be outside Dir. Required.
	Sealer *Sealer
	// Logger receives etcd's warnings and errors. Default: discard.
	Logger *slog.Logger
	// RequestTimeout limits every call that has no earlier deadline. Default 2 s, or up to 8 s: see WithTimeout.
	RequestTimeout time.Duration
	// TryTimeout limits one attempt of a call, so that a proposal lost on its way to the leader is retried. A leader
	// change triggers a retry immediately. It does not apply to a single voter, which cannot lose proposals. It doubles
	// after each attempt that times out despite a leader. Default 500 ms.
	TryTimeout time.Duration
	// StartTimeout limits how long opening the data directory may take. Default 30 s.
	StartTimeout time.Duration
	// StopTimeout limits how long shutdown may take. Default 10 s.
	StopTimeout time.Duration
	// Heartbeat is the Raft tick interval. The election timeout is five ticks. Default 100 ms.
	Heartbeat time.Duration
	// MaxBytes is the database size above which puts are rejected with ErrFull. Default 256 MiB.
	MaxBytes int64
	// Label is the member's display name, which other members use in their messages. Default: Name.
	Label string
	// FreeSpace returns the bytes available in a directory. Default: query the file system.
	FreeSpace func(dir string) (uint64, error)
	// ConfirmLeadership is called before a successful write or the latest revision is returned to the caller. If it
	// fails, the caller gets its error instead. It must return within RequestTimeout. Optional.
	ConfirmLeadership func(ctx context.Context) error
}

// PeerTLS configures mutual TLS for the peer port. The certificate and key are reloaded on every handshake, so they can
// be renewed in place; the CA is loaded once. The same certificate is used as the client certificate.
type PeerTLS struct {
	CertFile, KeyFile, CAFile string
	// PeerName is a DNS name that only master certificates contain. All nodes have certificates from the same CA, but
	// only masters may access the store. The name is verified in both directions and never resolved, so certificates
	// need no addresses. Required if the files are set.
	PeerName string
	// Zone is the DNS zone of the per-node name in each certificate, NAME.Zone, where NAME is the member's Name. It
	// distinguishes one master from another and is never resolved. Required if the files are set.
	Zone string
}

// nameOf returns the DNS name that is unique to the member's certificate.
func (t PeerTLS) nameOf(member string) string { return member + "." + t.Zone }

func (t PeerTLS) empty() bool { return t.CertFile == "" && t.KeyFile == "" && t.CAFile == "" }

func (o Options) withDefaults() Options {
	o.RequestTimeout = cmp.Or(o.RequestTimeout, 2*time.Second)
	o.TryTimeout = cmp.Or(o.TryTimeout, 500*time.Millisecond)
	o.StartTimeout = cmp.Or(o.StartTimeout, 30*time.Second)
	o.StopTimeout = cmp.Or(o.StopTimeout, 10*time.Second)
	o.Heartbeat = cmp.Or(o.Heartbeat, 100*time.Millisecond)
	o.PeerAdvertise = cmp.Or(o.PeerAdvertise, o.PeerListen)
	if len(o.InitialCluster) == 0 {
		o.InitialCluster = map[string]string{o.Name: o.PeerAdvertise}
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	o.MaxBytes = cmp.Or(o.MaxBytes, 256<<20)
	o.Label = cmp.Or(o.Label, o.Name)
	if o.FreeSpace == nil {
		o.FreeSpace = freeBytes
	}
	if o.ConfirmLeadership == nil {
		o.ConfirmLeadership = func(context.Context) error { return nil }
	}
	return o
}

// validate expects the defaults to be applied.
func (o Options) validate() error {
	if err := ValidateKey(o.Name); err != nil || strings.Contains(o.Name, "/") {
		return fmt.Errorf("option Name %q: must contain only letters, digits and . _ : @ + -", o.Name)
	}
	if !filepath.IsAbs(o.Dir) {
		return fmt.Errorf("option Dir %q: must be an absolute path", o.Dir)
	}
	if o.Sealer == nil {
		return fmt.Errorf("option Sealer: missing")
	}
	if rel, err := filepath.Rel(o.Dir, o.Sealer.path); err == nil && filepath.IsLocal(rel) && o.Sealer.path != "" {
		return fmt.Errorf("option Sealer: key file %s is inside Dir %s; "+
			"move it outside so that copies of the data do not include the key", o.Sealer.path, o.Dir)
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"RequestTimeout", o.RequestTimeout}, {"TryTimeout", o.TryTimeout}, {"StartTimeout", o.StartTimeout},
		{"StopTimeout", o.StopTimeout}, {"Heartbeat", o.Heartbeat},
	} {
		if d.value < time.Millisecond || d.value > 10*time.Minute {
			return fmt.Errorf("option %s %v: must be between 1ms and 10m", d.name, d.value)
		}
	}
	if o.MaxBytes < 1<<20 || o.MaxBytes > 2<<30 {
		return fmt.Errorf("option MaxBytes %d: must be between 1 MiB and 2 GiB", o.MaxBytes)
	}
	return o.validatePeers()
}

func (o Options) validatePeers() error {
	listen, err := parseAddr(o.PeerListen)
	if err != nil {
		return fmt.Errorf("option PeerListen %q: %w", o.PeerListen, err)
	}
	advertise, err := parseAddr(o.PeerAdvertise)
	if err == nil && advertise.IP.IsUnspecified() {
		err = fmt.Errorf("peers cannot dial an unspecified address")
	}
	if err != nil {
		return fmt.Errorf("option PeerAdvertise %q: %w", o.PeerAdvertise, err)
	}
	for name, addr := range o.InitialCluster {
		if _, err := parseAddr(addr); err != nil {
			return fmt.Errorf("option InitialCluster %s=%q: %w", name, addr, err)
		}
	}
	for _, addr := range o.Join {
		if _, err := parseAddr(addr); err != nil {
			return fmt.Errorf("option Join %q: %w", addr, err)
		}
	}
	if len(o.Join) > 0 && len(o.InitialCluster) > 1 {
		return fmt.Errorf("options Join and InitialCluster: cannot both join a cluster and create one")
	}
	if o.InitialCluster[o.Name] != o.PeerAdvertise {
		return fmt.Errorf("option InitialCluster: must include %s with PeerAdvertise %s", o.Name, o.PeerAdvertise)
	}
	t := o.PeerTLS
	switch {
	case t.empty() && !listen.IP.IsLoopback():
		return fmt.Errorf("option PeerTLS: required, because PeerListen %s is not a loopback address", o.PeerListen)
	case !t.empty() && slices.Contains([]string{t.CertFile, t.KeyFile, t.CAFile, t.PeerName, t.Zone}, ""):
		return fmt.Errorf("option PeerTLS: CertFile, KeyFile, CAFile, PeerName and Zone are required together")
	}
	return nil
}

// peerURL converts an address to the URL form that etcd stores.
func (o Options) peerURL(addr string) string {
	u := o.toURL(addr)
	return u.String()
}

func (o Options) toURL(addr string) url.URL {
	if o.PeerTLS.empty() {
		return url.URL{Scheme: "http", Host: addr}
	}
	return url.URL{Scheme: "https", Host: addr}
}

func parseAddr(addr string) (*net.TCPAddr, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || net.ParseIP(host) == nil || port == "0" {
		return nil, fmt.Errorf("must be IP:port")
	}
	return net.ResolveTCPAddr("tcp", addr)
}
