package discovery

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/cluster/mdns"
)

type members []gossip.Member

func (m members) Members() []gossip.Member { return m }

func TestFoundListsDiscoveredMasters(t *testing.T) {
	t.Parallel()
	at := func(s string) netip.AddrPort { return netip.MustParseAddrPort(s) }
	master := func(addr, api string, state gossip.State) gossip.Member {
		m := gossip.Member{Addr: at(addr), State: state, Meta: gossip.Meta{Role: "master"}}
		if api != "" {
			m.Meta.API = at(api)
		}
		return m
	}
	sub := gossip.Member{Addr: at("10.0.0.9:7946"), State: gossip.Alive, Meta: gossip.Meta{Role: "sub", API: at("10.0.0.9:7443")}}
	var many members
	want := []string{}
	for i := range 2 * MaxElsewhere {
		a := netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 1, 0, byte(i)}), 7443)
		many = append(many, gossip.Member{Addr: netip.AddrPortFrom(a.Addr(), 7946), State: gossip.Alive, Meta: gossip.Meta{Role: "master", API: a}})
		if i < MaxElsewhere {
			want = append(want, a.String())
		}
	}
	for name, c := range map[string]struct {
		seen members
		want []string
	}{
		"no master":                   {nil, nil},
		"subs are none":               {members{sub}, nil},
		"it is there":                 {members{sub, master("10.0.0.1:7946", "10.0.0.1:7443", gossip.Alive)}, []string{"10.0.0.1:7443"}},
		"it has moved, its meta not":  {members{master("10.0.0.7:7946", "10.0.0.1:7443", gossip.Alive)}, []string{"10.0.0.1:7443", "10.0.0.7:7443"}},
		"its API is behind a router":  {members{master("10.0.0.1:7946", "192.0.2.1:443", gossip.Alive)}, []string{"192.0.2.1:443", "10.0.0.1:443"}},
		"lost and left are not tried": {members{master("10.0.0.1:7946", "10.0.0.1:7443", gossip.Lost), master("10.0.0.2:7946", "10.0.0.2:7443", gossip.Left)}, nil},
		"says nothing of its API":     {members{master("10.0.0.1:7946", "", gossip.Alive)}, nil},
		"IPv6":                        {members{master("[fd00::1]:7946", "[fd00::1]:7443", gossip.Alive)}, []string{"[fd00::1]:7443"}},
		"too many":                    {many, want},
	} {
		if got := (&Finder{opts: Options{Mesh: c.seen}}).Found(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// This network is asked when masters have been missing for a while,
// ever more rarely, and who is named must prove to be one.
func TestSeekBacksOffAndVerifiesMasters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		near := func(ip, fingerprint string) mdns.Master {
			return mdns.Master{ID: "n-" + ip, Name: "main", Cluster: "home", Fingerprint: fingerprint, API: netip.AddrPortFrom(netip.MustParseAddr(ip), 7443)}
		}
		looks, found, verified := 0, 0, []string{}
		var mu sync.Mutex // several are verified at once
		o := Options{Mesh: members(nil), Fingerprint: "00112233445566778899aabbccddeeff", Logger: slog.New(slog.DiscardHandler)}
		o.Browse = func(ctx context.Context, report func(mdns.Master)) error {
			looks++
			report(near("10.0.0.6", "0011223344556677"))
			report(near("10.0.0.7", "0011223344556677"))
			report(near("10.0.0.8", "ffff223344556677"))
			<-ctx.Done()
			return nil
		}
		f := NewFinder(o, func(_ context.Context, address string) error {
			mu.Lock()
			defer mu.Unlock()
			verified = append(verified, address)
			if address == "10.0.0.6:7443" {
				return errors.New("a liar")
			}
			return nil
		}, func() {
			mu.Lock()
			defer mu.Unlock()
			found++
		})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- f.Run(ctx) }()
		seek := func(times int) {
			for range times {
				f.Seek()
				time.Sleep(time.Second)
				synctest.Wait()
			}
		}
		if seek(2); looks != 0 {
			t.Errorf("discovery started although a master was missing for only 2 s")
		}
		seek(4)
		if got := f.Found(); looks == 0 || found != looks || !slices.Equal(got, []string{"10.0.0.7:7443"}) {
			t.Errorf("got %d searches, %d notifications and the masters %v", looks, found, got)
		}
		if slices.Contains(verified, "10.0.0.8:7443") {
			t.Error("it dials a master of another cluster")
		}
		if seek(600); looks > 20 || looks < 8 {
			t.Errorf("%d looks in ten minutes", looks)
		}
		time.Sleep(3 * time.Minute)
		before := looks
		if seek(2); looks != before {
			t.Error("masters that were there again are not missed at once")
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
