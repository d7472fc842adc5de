package certs

import (
	"context"
	"crypto"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

const (
	// certificatesEvery is the maximum time between expiry checks. Setting the clock can move it by years.
	certificatesEvery = time.Hour
	// writesAtOnce limits the certificates in one transaction; see store.MaxTxnOps.
	writesAtOnce = 25

	collection, noun = "certificates", "certificate"
)

// Issuers signs and orders certificates.
type Issuers struct {
	// SignHost issues a host certificate from the cluster CA and returns it with its key in PEM format.
	SignHost func(host string) ([]byte, error)
	// Account returns the cluster's ACME account key. ACMEClient is the client for ACME requests; the default is
	// http.DefaultClient.
	Account    func() (crypto.Signer, error)
	ACMEClient *http.Client
	// NameServer is optional; see acme.DNS.
	NameServer string
}

// Options configures a Manager. The fields are like those of apps.Options.
type Options struct {
	Issuers
	Store   *store.Member
	Config  func() (topology.Config, bool)
	Nodes   mirror.Nodes
	Plans   *mirror.Table[workload.Plan]
	Secrets *mirror.Table[workload.File]
	Fresh   func(context.Context) error
	Applied func(node string) int64
	// Restarts returns a number that changes when a service of the host is restarted.
	Restarts func(host string) int
	// OnChange is called when a certificate changes. It must not block.
	OnChange func()
	LogEvent func(workload.Event)
	Now      func() time.Time
	Logger   *slog.Logger
}

// Manager stores the certificates. It is safe for concurrent use.
type Manager struct {
	opts Options
	// certificates is keyed by hostname.
	certificates *mirror.Table[workload.Certificate]
	// order wakes Order.
	order chan struct{}

	mu sync.Mutex
	// advice is keyed by hostname. Only Order changes it.
	advice map[string]advice
}

// New returns a Manager. The caller must run its Mirror.
func New(o Options) *Manager {
	changed := func(string, *workload.Certificate, *workload.Certificate) { o.OnChange() }
	return &Manager{
		opts:         o,
		certificates: mirror.New(o.Store, o.Logger, collection, noun, changed),
		order:        make(chan struct{}, 1),
		advice:       map[string]advice{},
	}
}

// Mirror returns the mirror of the certificates.
func (m *Manager) Mirror() mirror.Any { return m.certificates }

// Get returns the certificate of a host.
func (m *Manager) Get(host string) (workload.Certificate, bool) {
	r, ok := m.certificates.Get(host)
	return r.Value, ok
}

// DeleteAll deletes the certificates from a store that no master runs on.
func DeleteAll(ctx context.Context, st *store.Member) error {
	return records.DeleteAll(ctx, store.NewCollection[workload.Certificate](st, collection, noun))
}

// Assign sets the current versions of each website's certificate and passwords, and issues certificates that are
// missing or expiring. It returns the delay until the next check, or 0 for none.
func (m *Manager) Assign(ctx context.Context, fence store.Op, n *workload.ClusterNetwork) (time.Duration, error) {
	used := map[string]*workload.Web{}
	if n == nil {
		return 0, nil
	}
	var ops []store.Op
	for i, v := range n.Services {
		if v.Web == nil {
			continue
		}
		web := *v.Web
		n.Services[i].Web = &web
		passwords, _ := m.opts.Secrets.Get(web.Access.BasicAuth)
		web.Access.Version = passwords.Value.Version
		if first := used[web.Host]; first != nil { // another path of the host
			web.Certificate = first.Certificate
			web.Trusted = first.Trusted
			web.Challenge = first.Challenge
			continue
		}
		used[web.Host] = &web
		if web.Secret != "" {
			secret, _ := m.opts.Secrets.Get(web.Secret)
			web.Certificate = secret.Value.Version
			web.Trusted = true
			continue
		}
		have, known := m.certificates.Get(web.Host)
		c := have.Value
		web.Challenge = c.Challenge
		if now := m.opts.Now(); known && staysInUse(c, now) {
			web.Certificate = c.Version
			web.Trusted = c.Trusted
			continue
		}
		text, err := m.opts.SignHost(web.Host)
		if err != nil { // the host is still reachable without a certificate
			m.opts.Logger.Error("cannot issue host certificate", "error", err)
			web.Certificate = have.Value.Version
			continue
		}
		if c, err = workload.NewCertificate(text); err != nil {
			return 0, fmt.Errorf("create certificate for %s: %w", web.Host, err)
		}
		web.Certificate = c.Version
		ops = append(ops, m.certificates.OpPut(web.Host, have.Revision, c))
	}
	for _, r := range m.certificates.All() {
		// An unused certificate is kept until its renewal is due, in case its app returns.
		if used[r.Key] == nil && !m.opts.Now().Before(r.Value.RenewAt()) {
			ops = append(ops, m.certificates.Collection.OpDelete(r.Key, r.Revision))
		}
	}
	for some := range slices.Chunk(ops, writesAtOnce) {
		if err := m.certificates.Commit(ctx, append([]store.Op{fence}, some...)...); err != nil {
			return 0, fmt.Errorf("store host certificates: %w", err)
		}
	}
	wake.Up(m.order)
	if len(used) == 0 {
		return 0, nil
	}
	return certificatesEvery, nil
}

// staysInUse reports whether a host keeps c instead of getting a new certificate from the cluster. A trusted
// certificate is kept until it expires, even if its renewal is overdue.
func staysInUse(c workload.Certificate, now time.Time) bool {
	if c.Trusted && now.Before(c.Until) {
		return true
	}
	// A master that doubts its clock backdates a certificate so far that RenewAt has passed when it is issued.
	expiresSoon := c.Until.Sub(now) <= pki.HostLifetime/3
	due := expiresSoon && !now.Before(c.RenewAt())
	return !now.Before(c.From) && !due
}
