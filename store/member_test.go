package store_test

import (
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
)

func TestOptionsErrorsNameTheField(t *testing.T) {
	good := storetest.Options(t)
	for field, change := range map[string]func(*store.Options){
		"Name ":            func(o *store.Options) { o.Name = "a b" },
		"Dir ":             func(o *store.Options) { o.Dir = "etcd" },
		"Sealer":           func(o *store.Options) { o.Sealer = nil },
		"Sealer: key file": func(o *store.Options) { o.Dir = o.Dir[:strings.LastIndex(o.Dir, "/")] },
		"PeerListen ":      func(o *store.Options) { o.PeerListen = "localhost:1" },
		"PeerAdvertise ":   func(o *store.Options) { o.PeerListen = "0.0.0.0:2380" },
		"PeerTLS: requ":    func(o *store.Options) { o.PeerListen = "10.0.0.1:2380" },
		"PeerTLS: Cert":    func(o *store.Options) { o.PeerTLS.CertFile = "/x" },
		"InitialCluster":   func(o *store.Options) { o.InitialCluster = map[string]string{"other": "127.0.0.1:1"} },
		"RequestTimeout ":  func(o *store.Options) { o.RequestTimeout = -1 },
		"Heartbeat ":       func(o *store.Options) { o.Heartbeat = time.Hour },
		"MaxBytes ":        func(o *store.Options) { o.MaxBytes = 1 },
	} {
		o := good
		change(&o)
		if _, err := store.New(o); !errors.Is(err, store.ErrInvalid) || !strings.Contains(err.Error(), field) {
			t.Errorf("New with an invalid %s = %v, want ErrInvalid naming the field", field, err)
		}
	}
	if _, err := store.New(good); err != nil {
		t.Error(err)
	}
}

// Two members; while one of them is missing every call ends in time.
func TestCallsEndInTimeWithoutQuorum(t *testing.T) {
	t.Parallel()
	a, b := storetest.Options(t), storetest.Options(t)
	a.Name, b.Name, b.Sealer = "n-a", "n-b", a.Sealer
	a.InitialCluster = map[string]string{a.Name: a.PeerListen, b.Name: b.PeerListen}
	b.InitialCluster = a.InitialCluster
	// storetest's heartbeat is too quick for two members under -race.
	a.Heartbeat, b.Heartbeat = 50*time.Millisecond, 50*time.Millisecond
	a.RequestTimeout = 500 * time.Millisecond

	ma, stopA := storetest.Launch(t, a)
	wantNoQuorum(t, ma)
	stopA()

	ma, _ = storetest.Launch(t, a)
	mb, stopB := storetest.Launch(t, b)
	<-ma.Ready()
	<-mb.Ready()
	put := func(count int) func() bool {
		return func() bool {
			_, _, err := fruits(ma).Put(bg(), "x", fruit{"x", count})
			return err == nil
		}
	}
	eventually(t, "two members accept a write", put(1))
	if r := must[store.Record[fruit]](t)(fruits(mb).Get(bg(), "x")); r.Value.Count != 1 {
		t.Errorf("record on the second member = %+v, want count 1", r)
	}
	if peers := must[[]store.Peer](t)(ma.Peers(bg())); len(peers) != 2 {
		t.Errorf("peers = %+v, want two", peers)
	}
	if gone := ma.Leaderless(); gone != 0 {
		t.Errorf("two running members have had no leader for %s, want 0", gone)
	}
	stopB()
	wantNoQuorum(t, ma)
	eventually(t, "there is no leader", func() bool { return ma.Leaderless() > 0 })
	_, _ = storetest.Start(t, b)
	eventually(t, "accepted again", put(2))
	eventually(t, "a leader is elected", func() bool { return ma.Leaderless() == 0 })
}

func wantNoQuorum(t *testing.T, m *store.Member) {
	t.Helper()
	c := fruits(m)
	var wg sync.WaitGroup
	for what, call := range map[string]func() error{
		"Get":    func() error { _, err := c.Get(bg(), "a"); return err },
		"List":   func() error { _, _, err := c.List(bg()); return err },
		"Create": func() error { _, err := c.Create(bg(), "a", fruit{}); return err },
		"Put":    func() error { _, _, err := c.Put(bg(), "a", fruit{}); return err },
		"Grant":  func() error { _, err := m.Grant(bg(), time.Minute); return err },
	} {
		wg.Go(func() {
			ended := make(chan error, 1)
			go func() { ended <- call() }()
			select {
			case err := <-ended:
				if !errors.Is(err, store.ErrNoQuorum) {
					t.Errorf("%s: %v, want ErrNoQuorum", what, err)
				}
			case <-time.After(30 * time.Second):
				t.Errorf("%s hangs", what)
			}
		})
	}
	wg.Wait()
}

func TestRunReportsAPortInUse(t *testing.T) {
	t.Parallel()
	opts := storetest.Options(t)
	_, _ = storetest.Start(t, opts)
	other := storetest.Options(t)
	other.PeerListen = opts.PeerListen
	m := must[*store.Member](t)(store.New(other))
	if err := m.Run(bg()); err == nil || !strings.Contains(err.Error(), "PeerListen") || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("Run: %v", err)
	}
}
