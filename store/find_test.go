package store_test

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

// band is three masters with certificates, whose addresses a test changes.
type band struct {
	t       *testing.T
	ca      *testCA
	opts    [3]store.Options
	members [3]*store.Member
	stops   [3]func()
}

func newBand(t *testing.T) *band {
	t.Helper()
	b := &band{t: t, ca: newCA(t)}
	together := map[string]string{}
	for i := range b.opts {
		o := storetest.Options(t)
		o.Name = fmt.Sprintf("n-%d", i)
		o.Heartbeat = storetest.ClusterHeartbeat
		o.Sealer = cmp.Or(b.opts[0].Sealer, o.Sealer)
		b.ca.issue(t, o.Name, peerName)
		o.PeerTLS = b.ca.tls(o.Name)
		together[o.Name] = o.PeerListen
		b.opts[i] = o
	}
	for i := range b.opts {
		b.opts[i].InitialCluster = together
	}
	b.launch()
	b.allWrite()
	return b
}

func (b *band) launch() {
	b.t.Helper()
	for i, o := range b.opts {
		b.members[i], b.stops[i] = storetest.Launch(b.t, o)
	}
}

// renumber ends all at once, so that no heir is looked for, and gives them these
// addresses.
func (b *band) renumber(addresses [3]string) {
	b.t.Helper()
	done := make(chan struct{})
	for _, stop := range b.stops {
		go func() {
			stop()
			done <- struct{}{}
		}()
	}
	for range b.stops {
		<-done
	}
	for i := range b.opts {
		o := &b.opts[i]
		o.PeerListen, o.PeerAdvertise, o.InitialCluster = addresses[i], addresses[i], nil
	}
	b.launch()
}

func (b *band) addresses() (out [3]string) {
	for i, o := range b.opts {
		out[i] = o.PeerListen
	}
	return out
}

// allWrite waits until every member accepts a write.
func (b *band) allWrite() {
	b.t.Helper()
	for i, m := range b.members {
		eventually(b.t, "a write through "+b.opts[i].Name, func() bool {
			_, _, err := fruits(m).Put(bg(), "count", fruit{"count", i})
			return err == nil
		})
	}
}

// mute fails the test if a member accepts a write within a few elections.
func (b *band) mute() {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(bg(), 30*storetest.ClusterHeartbeat)
	defer cancel()
	for i := range b.members {
		_, _, err := fruits(b.members[i]).Put(ctx, "count", fruit{})
		wantErr(b.t, "a write while every recorded address is outdated", err, store.ErrNoQuorum)
	}
}

// find has every member look for every other one at all these addresses.
func (b *band) find(addresses ...string) {
	b.t.Helper()
	for i, m := range b.members {
		for j, o := range b.opts {
			if i == j {
				continue
			}
			eventually(b.t, o.Name+" is found by "+b.opts[i].Name, func() bool {
				at, err := m.Find(bg(), o.Name, addresses...)
				return err == nil && at == o.PeerListen
			})
		}
	}
}

// settle makes the leader record each member's address in turn. A member that is still recorded at another
// member's new address gets a placeholder first.
func (b *band) settle() {
	b.t.Helper()
	for _, to := range []func(int) string{func(i int) string { return fmt.Sprintf("[100::%d]:7", i+1) }, func(i int) string { return b.opts[i].PeerListen }} {
		for i, o := range b.opts {
			eventually(b.t, o.Name+" is moved", func() bool {
				for _, m := range b.members {
					if m.Leader().Self && m.Move(bg(), o.Name, to(i)) == nil {
						return true
					}
				}
				return false
			})
		}
	}
}

// known waits until every member has every other one where it is, and reaches it.
func (b *band) known() {
	b.t.Helper()
	eventually(b.t, "the membership names everybody's address, and all are reached there", func() bool {
		for _, m := range b.members {
			peers, err := m.Peers(bg())
			away, unreachedErr := m.Unreached(bg())
			if err != nil || unreachedErr != nil || len(away) > 0 {
				return false
			}
			for i, p := range peers {
				if p.Address != b.opts[i].PeerListen || p.Found != "" {
					return false
				}
			}
		}
		return true
	})
}

// Three members whose addresses all changed find each other at the addresses passed to Find, and only there.
func TestAllRenumberedMembersFindEachOther(t *testing.T) {
	runtest.Slow(t)
	b := newBand(t)
	first := b.addresses()
	b.ca.issue(t, "n-sub")
	b.ca.issue(t, "n-other", peerName)
	sub, _ := b.ca.impostor(t, "n-sub")
	other, _ := b.ca.impostor(t, "n-other")
	dead := storetest.FreeAddr()

	b.renumber([3]string{storetest.FreeAddr(), storetest.FreeAddr(), storetest.FreeAddr()})
	b.mute()
	for what, addresses := range map[string][]string{"nowhere": nil, "at a closed port": {dead}, "at a sub": {sub}, "at another master": {other, b.opts[2].PeerListen}} {
		_, err := b.members[0].Find(bg(), "n-1", addresses...)
		wantErr(t, "found "+what, err, store.ErrNotFound)
	}
	_, err := b.members[0].Find(bg(), "n-x", b.opts[1].PeerListen)
	wantErr(t, "found a stranger", err, store.ErrNotFound)
	all := b.addresses()
	b.find(append([]string{sub, other, dead, "no address"}, all[:]...)...)
	b.allWrite()
	b.settle()
	b.known()

	// The log now ends with changes that name these addresses. Replaying it must not override what Find finds next.
	b.renumber([3]string{storetest.FreeAddr(), first[1], storetest.FreeAddr()})
	all = b.addresses()
	b.find(all[:]...)
	b.allWrite()
	peers := must[[]store.Peer](t)(b.members[0].Peers(bg()))
	if !slices.ContainsFunc(peers, func(p store.Peer) bool { return p.Found != "" && p.Found != p.Address }) {
		t.Errorf("no member was found at another address: %+v", peers)
	}
}

// Three members have swapped addresses. A message that reaches the wrong member is refused, and stops no member.
func TestMembersSurviveSwappedAddresses(t *testing.T) {
	runtest.Slow(t)
	b := newBand(t)
	was := b.addresses()
	b.renumber([3]string{was[1], was[2], was[0]})
	b.mute()
	b.find(was[:]...)
	b.allWrite()
	b.settle()
	b.known()
	b.renumber(b.addresses()) // the membership has the new addresses, so a restart needs no Find
	b.allWrite()
}

// A voter and its learner, both at other addresses.
func TestStandbyFoundAfterBothAddressesChange(t *testing.T) {
	t.Parallel()
	g := storetest.Cluster(t, 1)
	i := add(t, g)
	for _, k := range []int{i, 0} {
		check(t, g.Stop(k))
		g.NewAddress(k)
	}
	g.Start(0) // it needs no other member
	must[int64](t)(fruits(g.Member(0)).Create(bg(), "a", fruit{"a", 1}))
	g.Launch(i)
	eventually(t, "the voter finds its learner", func() bool {
		_, err := g.Member(0).Find(bg(), g.Name(i), g.Options(i).PeerAdvertise)
		return err == nil
	})
	eventually(t, "the learner finds its voter", func() bool {
		_, err := g.Member(i).Find(bg(), g.Name(0), g.Options(0).PeerAdvertise)
		return err == nil
	})
	eventually(t, "the learner answers", func() bool {
		r, err := fruits(g.Member(i)).Get(bg(), "a")
		return err == nil && r.Value.Count == 1
	})
	for _, k := range []int{i, 0} {
		check(t, g.Member(0).Move(bg(), g.Name(k), g.Options(k).PeerAdvertise))
	}
}

// TestSlowMemberIsGivenTime: to find a member again and again does not end the connections that it has not answered yet.
func TestSlowMemberIsGivenTime(t *testing.T) {
	runtest.Slow(t)
	b := newBand(t)
	seeker, slow := b.members[0], b.opts[2]
	b.stops[2]()
	cert := must[tls.Certificate](t)(tls.LoadX509KeyPair(slow.PeerTLS.CertFile, slow.PeerTLS.KeyFile))
	var streams atomic.Int32
	server := &http.Server{ErrorLog: log.New(io.Discard, "", 0), Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/raft/stream/message/") && r.TLS.PeerCertificates[0].Subject.CommonName == "node:"+b.opts[0].Name {
			streams.Add(1)
		}
		<-t.Context().Done()
	})}
	listener, err := tls.Listen("tcp", slow.PeerListen, &tls.Config{Certificates: []tls.Certificate{cert}, ClientAuth: tls.RequireAnyClientCert})
	check(t, err)
	go server.Serve(listener)
	defer server.Close()
	eventually(t, "the slow member is asked for a stream", func() bool { return streams.Load() > 0 })

	const finds = 50
	for range finds {
		eventually(t, "the slow member is found", func() bool { _, err := seeker.Find(bg(), slow.Name); return err == nil })
	}
	if n := streams.Load(); n > finds/5 { // with pauses that double, so many take minutes
		t.Errorf("%d streams were begun for %d finds", n, finds)
	}
}
