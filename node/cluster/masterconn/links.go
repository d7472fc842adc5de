package masterconn

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// leaveTimeout is the timeout for a request to leave the cluster.
const leaveTimeout = 10 * time.Second

// Options configures Links. All fields are required.
type Options struct {
	Member   datadir.Membership
	Source   *pki.Source
	Identity *pki.Identity
	Clock    *pki.Clock
	Version  string
	// OnAttached is called with the local address from which a master was reached.
	OnAttached func(own string)
	// OnSilence is called when the attached master stops responding.
	OnSilence func()
	Logger    *slog.Logger
}

// Links opens a node's connections to masters and renews its certificate over them.
type Links struct {
	opts Options
	// current is the open connection, or nil.
	current atomic.Pointer[client.Agent]
	// leaving is held during Leave. It keeps the connection open until the response arrives, even if the agent learns
	// of the node's removal first.
	leaving sync.RWMutex
	// expired is set when a master rejects this node's certificate as expired.
	expired atomic.Bool
}

// New returns a Links. It does not connect.
func New(o Options) *Links { return &Links{opts: o} }

// Current returns the connection to the attached master, or nil.
func (l *Links) Current() *client.Agent { return l.current.Load() }

// Connect implements the agent's Connector. If the node's certificate has expired, it first obtains a new one for the
// node's registered key.
func (l *Links) Connect(ctx context.Context, address string) (agent.Uplink, string, error) {
	if l.expired.Load() || !l.opts.Clock.Now().Before(l.opts.Source.Current().NotAfter) {
		if err := l.renewExpired(ctx, address); err != nil {
			return nil, "", fmt.Errorf("renew the expired certificate at %s: %w", address, err)
		}
		l.expired.Store(false)
	}
	link, err := l.dial(ctx, address, false)
	if err != nil {
		return nil, "", err
	}
	return &uplink{Agent: link, links: l}, link.Own, nil
}

// Dial connects to a master. The caller must close the connection.
func (l *Links) Dial(ctx context.Context, address string) (*client.Agent, error) {
	return l.dial(ctx, address, false)
}

func (l *Links) dial(ctx context.Context, address string, anonymous bool) (*client.Agent, error) {
	config, err := pki.ClientTLS(pki.ClientOptions{
		Source:    l.opts.Source,
		Anonymous: anonymous,
		Clock:     l.opts.Clock,
		Doubting:  l.opts.Member.Role == topology.RoleMaster,
	})
	if err != nil {
		return nil, err
	}
	return client.DialAgent(ctx, address, config)
}

// IsMaster returns nil if a master of this cluster is listening at address. It connects anonymously, so that an unknown
// server learns nothing about this node.
func (l *Links) IsMaster(ctx context.Context, address string) error {
	link, err := l.dial(ctx, address, true)
	if err != nil {
		return err
	}
	return link.Close()
}

// renewExpired renews the certificate by proving possession of the node's key.
func (l *Links) renewExpired(ctx context.Context, address string) error {
	link, err := l.dial(ctx, address, true)
	if err != nil {
		return err
	}
	defer func() {
		if err := link.Close(); err != nil {
			l.opts.Logger.Debug("close connection", "master", address, "error", err)
		}
	}()
	ip := l.opts.Member.Address
	if !l.opts.Member.Fixed {
		ip = link.Own
	}
	a, err := link.Register(ctx, l.opts.Identity, workload.Registration{
		NodeID:     l.opts.Member.ID,
		Name:       l.opts.Member.Name,
		IP:         ip,
		Role:       l.opts.Member.Role,
		Platform:   machine.Platform(),
		Version:    l.opts.Version,
		Format:     topology.Format,
		MachineID:  machine.ID(),
		GossipPort: l.opts.Member.GossipPort,
		APIPort:    l.opts.Member.APIPort,
		Time:       l.opts.Clock.Now(),
	})
	if err != nil {
		return err
	}
	if err := l.opts.Source.Renew(a.Certificate); err != nil || l.opts.Member.Role == topology.RoleMaster {
		return err
	}
	// If the masters' time was set back, the new certificate has expired by this node's time until that follows.
	if err := l.opts.Clock.Observe(a.MasterTime, link.Master); err != nil {
		l.opts.Logger.Debug("rejected the master's time", "time", a.MasterTime, "error", err)
	}
	return nil
}

// Renew requests a new certificate over the open connection.
func (l *Links) Renew(ctx context.Context, csr []byte) ([]byte, error) {
	link := l.current.Load()
	if link == nil {
		return nil, errors.New("no master is reachable")
	}
	return link.Renew(ctx, csr)
}

// Leave removes this node from the cluster.
func (l *Links) Leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	l.leaving.RLock()
	defer l.leaving.RUnlock()
	link := l.current.Load()
	if link == nil {
		return api.Unavailablef("cannot leave the cluster: no master is reachable").
			WithHint("ask an administrator to run `piccolo node rm %s`, "+
				"then run `systemctl stop piccolo && piccolo reset` on this node", l.opts.Member.Name)
	}
	return link.Leave(ctx, l.opts.Member.ID)
}

// uplink detects that the master rejected this node's certificate, which TLS 1.3 reports only after the handshake.
type uplink struct {
	*client.Agent
	links *Links
}

func (a *uplink) Attach(
	ctx context.Context, h workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer,
) error {
	watching, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		watchSilence(watching, silenceLimitOf(a.links.opts.Member.Link), a.Silence, a.links.opts.OnSilence)
	})
	defer watch.Wait()
	defer cancel()
	err := a.Agent.Attach(ctx, h, func(n workload.Notice) {
		if a.links.current.Swap(a.Agent) != a.Agent { // the master accepts calls only once the node is attached
			a.links.opts.OnAttached(a.Own)
		}
		notice(n)
	}, answers)
	if err != nil && strings.Contains(err.Error(), "tls: expired certificate") {
		a.links.expired.Store(true)
	}
	return err
}

// silenceLimit is how long a master may be silent before it is suspected, regardless of gossip. It tolerates one lost
// ping. Including the agent's own timeout, a dead connection is dropped 5s after the master's last message.
const silenceLimit = api.SignOfLife + 300*time.Millisecond

// silenceLimitOf returns the silence limit for a link profile. On a WAN one round trip can exceed silenceLimit, and
// each reconnection costs kilobytes.
func silenceLimitOf(link string) time.Duration {
	if gossip.Profile(link) == gossip.ProfileWAN {
		return api.SignOfLife + 5*time.Second
	}
	return silenceLimit
}

// watchSilence calls suspect repeatedly while the master has been silent for longer than limit. It returns when ctx is
// done.
func watchSilence(ctx context.Context, limit time.Duration, silence func() time.Duration, suspect func()) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return
		}
		rest := limit - silence()
		if rest <= 0 {
			suspect()
			rest = limit // allow time for a response
		}
		timer.Reset(rest)
	}
}

func (a *uplink) Close() error {
	a.links.current.CompareAndSwap(a.Agent, nil)
	a.links.leaving.Lock()
	defer a.links.leaving.Unlock()
	return a.Agent.Close()
}
