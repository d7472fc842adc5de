package discovery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// movedMasters is a store whose other members are where at says.
type movedMasters struct {
	mu    sync.Mutex
	away  []store.Peer
	at    map[string]string
	tried []string
}

func (s *movedMasters) Unreached(context.Context) ([]store.Peer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.away), nil
}

func (s *movedMasters) Find(ctx context.Context, name string, addresses ...string) (string, error) {
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range addresses {
		s.tried = append(s.tried, name+" at "+a)
		if s.at[name] == a {
			s.away = slices.DeleteFunc(s.away, func(p store.Peer) bool { return p.Name == name })
			return a, nil
		}
	}
	return "", store.ErrNotFound
}

// A master is looked for where the mesh, the view and the network say
// that it is, at the port that it has, and ever more rarely if it is nowhere.
func TestSeekersTryEverySourceOfAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		peer := func(name string) store.Peer { return store.Peer{Name: name, Address: "10.0.0.1:2380"} }
		s := &movedMasters{
			away: []store.Peer{peer("n-mesh"), peer("n-view"), peer("n-near"), peer("n-off")},
			at:   map[string]string{"n-mesh": "10.0.0.2:2380", "n-view": "10.0.0.3:2380", "n-near": "10.0.0.4:2380"},
		}
		looks, met := 0, 0
		const cluster = "00112233445566778899aabbccddeeff"
		near := func(id, ip, fingerprint string) mdns.Master {
			return mdns.Master{ID: id, Fingerprint: fingerprint, API: netip.AddrPortFrom(netip.MustParseAddr(ip), 7443)}
		}
		o := Options{Mesh: members{{ID: "n-mesh", Addr: netip.MustParseAddrPort("10.0.0.2:7946"), State: gossip.Alive}}, Fingerprint: cluster, Logger: slog.New(slog.DiscardHandler)}
		o.Browse = func(ctx context.Context, found func(mdns.Master)) error {
			looks++
			found(near("n-near", "10.0.0.4", cluster[:16]))
			found(near("n-off", "10.0.0.7", "ffff223344556677"))
			found(near("n-else", "10.0.0.8", cluster[:16]))
			<-ctx.Done()
			return errors.New("it ends with an error")
		}
		view := func() workload.View {
			return workload.View{Nodes: []topology.Node{{ID: "n-view", Role: topology.RoleMaster, IP: "10.0.0.3"}, {ID: "n-off", Role: topology.RoleSub, IP: "10.0.0.9"}}}
		}
		k := NewSeeker(o, s, view, func() { met++ })
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- k.Run(ctx) }()
		wait := func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
		}
		wait(unreachedEvery + browseTime)
		if away, _ := s.Unreached(ctx); len(away) != 1 || away[0].Name != "n-off" {
			t.Errorf("not found: %+v", away)
		}
		if got := k.Found(); !slices.Equal(got, []string{"10.0.0.4:7443"}) || met != 1 {
			t.Errorf("on the network: %v, notified %d times", got, met)
		}
		s.mu.Lock()
		for _, tried := range s.tried {
			if strings.Contains(tried, "10.0.0.7") || strings.Contains(tried, "10.0.0.8") || strings.Contains(tried, "10.0.0.9") {
				t.Errorf("it looks for %s", tried)
			}
		}
		s.mu.Unlock()
		wait(10 * time.Minute)
		if looks < 8 || looks > 25 {
			t.Errorf("%d looks in ten minutes", looks)
		}
		before := looks
		k.Moved()                                  // the mesh sees it somewhere
		if wait(2 * browseTime); looks == before { // one may have been under way
			t.Error("no look when the mesh has news")
		}
		s.mu.Lock()
		s.away = nil
		s.mu.Unlock()
		wait(time.Minute)
		before = looks
		if wait(10 * time.Minute); looks != before {
			t.Error("the network was searched although no master is missing")
		}
		s.mu.Lock()
		s.away = []store.Peer{peer("n-off")}
		s.mu.Unlock()
		if wait(2 * unreachedEvery); looks != before+1 {
			t.Errorf("%d looks when one is missing again", looks-before)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
