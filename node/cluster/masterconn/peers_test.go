package masterconn

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// slowListener takes its time to forget a master.
type slowListener struct {
	t      *testing.T
	losing atomic.Int32
}

func (*slowListener) TakePresence(string, workload.Presence) {}

func (l *slowListener) LosePresence(string) {
	if l.losing.Add(1) > 1 {
		l.t.Error("a master is followed at two addresses")
	}
	time.Sleep(time.Second)
	l.losing.Add(-1)
}

// A master is followed at its new address, even without any further event for the old one.
func TestMovedMasterIsFollowed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := NewPeers(New(Options{Logger: slog.New(slog.DiscardHandler)}), nil, nil) // without a certificate it reaches no master
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- p.Run(ctx, &slowListener{t: t}) }()
		for _, ip := range []string{"10.0.0.1", "10.0.0.2"} {
			p.SetMasters(workload.View{Nodes: []topology.Node{{ID: "n-1", Role: topology.RoleMaster, IP: ip, APIPort: 7443}}})
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}
