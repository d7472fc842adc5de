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

// leaveTimeout bounds the question to a master to let this node go.
const leaveTimeout = 10 * time.Second

// Options of a node's Links. All are needed.
type Options struct {
	Member   datadir.Membership
	Source   *pki.Source
	Identity *pki.Identity
	Clock    *pki.Clock
	Version  string
	// OnAttached is told the own address from which a master was reached.
	OnAttached func(own string)
	// OnSilence is called when the master that the node is attached to says nothing any more.
	OnSilence func()
	Logger    *slog.Logger
}

// Links makes a node's connections to masters and renews its certificate through them.
type Links struct {
	opts Options
	// current is the open connection, nil between two.
	current atomic.Pointer[client.Agent]
	// leaving is held while the node leaves. The connection stays open until
	// that is answered, although the agent hears on it that the node is gone.
	leaving sync.RWMutex
	// expired: a master has called this node's certificate expired.
	expired atomic.Bool
}

// New opens no connection.
func New(o Options) *Links { return &Links{opts: o} }

// Current is the connection to the master that the node is attached to, nil between two.
func (l *Links) Current() *client.Agent { return l.current.Load() }

// Connect is the agent's Connector. A node whose certificate ran out while it
// was off first gets a new one for the key that the cluster knows.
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

// Dial connects to a master. The caller closes the connection.
func (l *Links) Dial(ctx context.Context, address string) (*client.Agent, error) {
	return l.dial(ctx, address, false)
}

func (l *Links) dial(ctx context.Context, address string, anonymous bool) (*client.Agent, error) {
	config, err := pki.ClientTLS(pki.ClientOptions{Source: l.opts.Source, Anonymous: anonymous, Clock: l.opts.Clock, Doubting: l.opts.Member.Role == topology.RoleMaster})
	if err != nil {
		return nil, err
	}
	return client.DialAgent(ctx, address, config)
}

// IsMaster returns nil if a master of this cluster is at address now. It shows
// nothing of this node to whoever is there instead.
func (l *Links) IsMaster(ctx context.Context, address string) error {
	link, err := l.dial(ctx, address, true)
	if err != nil {
		return err
	}
	return link.Close()
}

// renewExpired proves the node's key instead of showing its certificate.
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
		NodeID: l.opts.Member.ID, Name: l.opts.Member.Name, IP: ip, Role: l.opts.Member.Role, Platform: machine.Platform(), Version: l.opts.Version, Format: topology.Format,
		MachineID: machine.ID(), GossipPort: l.opts.Member.GossipPort, APIPort: l.opts.Member.APIPort, Time: l.opts.Clock.Now(),
	})
	if err != nil {
		return err
	}
	return l.opts.Source.Renew(a.Certificate)
}

// Renew gets a new certificate through the open connection.
func (l *Links) Renew(ctx context.Context, csr []byte) ([]byte, error) {
	link := l.current.Load()
	if link == nil {
		return nil, errors.New("no master is reached at the moment")
	}
	return link.Renew(ctx, csr)
}

// Leave takes this node out of the cluster.
func (l *Links) Leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	l.leaving.RLock()
	defer l.leaving.RUnlock()
	link := l.current.Load()
	if link == nil {
		return api.Unavailablef("leave the cluster: no master is reached at the moment").
			WithHint("ask an administrator for `piccolo node rm %s`, then `systemctl stop piccolo && piccolo reset` here", l.opts.Member.Name)
	}
	return link.Leave(ctx, l.opts.Member.ID)
}

// uplink notices when the master refuses this node's certificate, which TLS
// 1.3 tells only after the handshake.
type uplink struct {
	*client.Agent
	links *Links
}

func (a *uplink) Attach(ctx context.Context, h workload.Hello, notice func(workload.Notice), answers <-chan workload.Answer) error {
	watching, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	watch.Go(func() {
		watchSilence(watching, silenceLimitOf(a.links.opts.Member.Link), a.Silence, a.links.opts.OnSilence)
	})
	defer watch.Wait()
	defer cancel()
	err := a.Agent.Attach(ctx, h, func(n workload.Notice) {
		if a.links.current.Swap(a.Agent) != a.Agent { // attached: before that, its calls would be a stranger's
			a.links.opts.OnAttached(a.Own)
		}
		notice(n)
	}, answers)
	if err != nil && strings.Contains(err.Error(), "tls: expired certificate") {
		a.links.expired.Store(true)
	}
	return err
}

// silenceLimit is how long a master may say nothing before it is doubted, whatever
// the mesh says: a ping that is lost once comes in time. With the agent's own
// time for the doubt, a connection that leads nowhere is given up 5 s after the
// master's last word.
const silenceLimit = api.SignOfLife + 300*time.Millisecond

// silenceLimitOf a node's link. Over wan a round trip alone can take longer than silenceLimit allows, and each new
// connection costs kilobytes.
func silenceLimitOf(link string) time.Duration {
	if gossip.Profile(link) == gossip.ProfileWAN {
		return api.SignOfLife + 5*time.Second
	}
	return silenceLimit
}

// watchSilence calls doubt when the master has been silent for too long, and
// again while it stays so, until ctx ends.
func watchSilence(ctx context.Context, limit time.Duration, silence func() time.Duration, doubt func()) {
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
			doubt()
			rest = limit // its answer will be heard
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
