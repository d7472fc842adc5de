package planrelay

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

// authority makes a CA that is years old, so that nothing is before its start.
func authority(t testing.TB, cluster string) *pki.CA {
	t.Helper()
	clock := must[*pki.Clock](t)(pki.NewClock(pki.ClockOptions{Path: filepath.Join(t.TempDir(), "clock")}))
	return must[*pki.CA](t)(pki.NewCA(cluster, clock))
}

// member makes a node with a certificate.
func member(t testing.TB, ca *pki.CA, role topology.Role) *pki.Identity {
	t.Helper()
	id := must[*pki.Identity](t)(pki.CreateKey(t.TempDir()))
	chain := must[[]byte](t)(ca.SignNode(must[[]byte](t)(id.CSR()), pki.NodeProfile{ID: id.ID(), Role: role}))
	if err := id.SaveCertificate(chain, ca.PEM()); err != nil {
		t.Fatal(err)
	}
	return id
}

// write makes a sealed plan of a master's.
func write(t testing.TB, by, to *pki.Identity, epoch workload.Epoch, revision int64) []byte {
	t.Helper()
	p := workload.Plan{Node: to.ID(), Revision: revision, LogLevel: "info", Instances: []workload.Instance{{ID: "web-web-1-0"}}}
	return must[[]byte](t)(Write(by, must[[]byte](t)(to.PublicKey()), epoch, p, by.Certificate().NotBefore.Add(time.Hour)))
}

// island is nodes that hear each other and perhaps a master.
type island struct {
	t  *testing.T
	mu sync.Mutex
	// masters give these sealed plans; nil where none is reached.
	masters [][]byte
	fetches int
	nodes   map[string]*islander
}

type islander struct {
	*Carrier
	*pki.Identity
	in       *island
	disk     *cache.Cache
	alone    bool
	epoch    uint64
	revision int64
	applied  []int64
	received int
}

func newIsland(t *testing.T) *island { return &island{t: t, nodes: map[string]*islander{}} }

func (in *island) add(id *pki.Identity, revision int64, change func(*Options)) *islander {
	in.t.Helper()
	n := &islander{Identity: id, in: in, epoch: 1, revision: revision}
	n.disk = must[*cache.Cache](in.t)(cache.New(cache.Options{Dir: in.t.TempDir()}))
	in.start(n, change)
	return n
}

func (in *island) start(n *islander, change func(*Options)) {
	o := Options{
		Identity: n.Identity, Cache: n.disk, Fetch: n.fetch, Own: n.own, Alone: n.isAlone, Apply: n.apply, Neighbors: n.neighbors, Send: n.send,
		Known: func(string) bool { return true }, Logger: slog.New(slog.NewTextHandler(in.t.Output(), nil)),
	}
	if change != nil {
		change(&o)
	}
	n.Carrier = New(o)
	in.edit(func() { in.nodes[n.ID()] = n })
}

// run runs a node until stop is called.
func (n *islander) run(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var ended sync.WaitGroup
	ended.Go(func() { _ = n.Run(ctx) })
	return func() { cancel(); ended.Wait() }
}

func (in *island) edit(f func()) {
	in.mu.Lock()
	defer in.mu.Unlock()
	f()
}

func (n *islander) fetch(_ context.Context, have map[string]int64) (out [][]byte, more bool, err error) {
	n.in.edit(func() {
		n.in.fetches++
		if n.in.masters == nil {
			err = errors.New("no master")
		}
		for _, raw := range n.in.masters {
			if l, err := Read(n.CA(), raw); err != nil || l.Node != n.ID() && have[l.Node] != l.Revision {
				out = append(out, raw)
			}
		}
	})
	return out, false, err
}

func (n *islander) own() (epoch uint64, revision int64) {
	n.in.edit(func() { epoch, revision = n.epoch, n.revision })
	return epoch, revision
}

func (n *islander) isAlone() (alone bool) {
	n.in.edit(func() { alone = n.alone })
	return alone
}

func (n *islander) apply(epoch workload.Epoch, p workload.Plan, _ time.Time) error {
	n.in.edit(func() { n.epoch, n.revision, n.applied = epoch.Number, p.Revision, append(n.applied, p.Revision) })
	return nil
}

func (n *islander) neighbors() (out []string) {
	n.in.edit(func() {
		for id := range n.in.nodes {
			if id != n.ID() {
				out = append(out, id)
			}
		}
	})
	slices.Sort(out)
	return out
}

func (n *islander) send(_ context.Context, node string, message []byte) error {
	var to *islander
	n.in.edit(func() {
		to = n.in.nodes[node]
		if to != nil {
			to.received++
		}
	})
	if to == nil {
		return errors.New("not there")
	}
	to.Receive(slices.Clone(message))
	return nil
}

// cut disconnects every node from the masters.
func (in *island) cut() {
	in.edit(func() {
		in.masters = nil
		for _, n := range in.nodes {
			n.alone = true
		}
	})
	for _, n := range in.nodes {
		n.Wake()
	}
}

// settle lets virtual time pass.
func settle(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}
