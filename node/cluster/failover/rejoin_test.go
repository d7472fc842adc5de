package failover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// alone is a node that reaches no other node.
type alone struct{ at netip.Addr }

func (a alone) Address() netip.Addr                          { return a.at }
func (alone) RenewCertificate() (bool, error)                { return false, nil }
func (alone) CompareClocks(*client.Agent, workload.Standing) {}
func (alone) View() workload.View                            { return workload.View{} }
func (alone) Epoch() workload.Epoch                          { return workload.Epoch{} }
func (alone) MastersSeen() []string                          { return nil }
func (alone) LastHeard(string) (at time.Time, now bool)      { return at, false }
func (alone) Leaving() bool                                  { return false }
func (alone) Log(string, workload.Severity, string)          {}

// lonely is the controller of a master that reaches no other node.
func lonely(t *testing.T) *Controller {
	t.Helper()
	dir, err := datadir.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	clock, err := pki.NewClock(pki.ClockOptions{})
	if err != nil {
		t.Fatal(err)
	}
	ca, err := pki.NewCA("farm", clock)
	if err != nil {
		t.Fatal(err)
	}
	identity, err := pki.CreateKey(dir.Path())
	if err != nil {
		t.Fatal(err)
	}
	csr, err := identity.CSR()
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddr("127.0.0.1")
	chain, err := ca.SignNode(csr, pki.NodeProfile{ID: identity.ID(), Role: topology.RoleMaster, IPs: []netip.Addr{at}})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(ca.Save(dir.Path()), identity.SaveCertificate(chain, ca.PEM())); err != nil {
		t.Fatal(err)
	}
	source, err := pki.NewSource(identity, clock)
	if err != nil {
		t.Fatal(err)
	}
	return New(Options{
		Config: config.Options{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}, Dir: dir, Node: alone{at}, Identity: identity, Source: source, Clock: clock,
		Membership: datadir.Membership{ID: identity.ID(), Role: topology.RoleMaster, Address: at.String(), Name: "board", EtcdPeerPort: 2380},
	})
}

// TestFullDiskAndANewerEpoch: a master goes by a newer epoch that its disk has no space for,
// also when its parts restart.
func TestFullDiskAndANewerEpoch(t *testing.T) {
	t.Parallel()
	c := lonely(t)
	if err := c.opts.Dir.Keep(c.m); err != nil {
		t.Fatal(err)
	}
	file, away := c.opts.Dir.Join(datadir.MemberFile), c.opts.Dir.Join(datadir.MemberFile+".old")
	if err := errors.Join(os.Rename(file, away), os.Mkdir(file, 0o700)); err != nil { // no file takes the place of a folder
		t.Fatal(err)
	}
	begun := workload.FirstEpoch().Next("n-9", "recovered", time.Now(), 0, 0)
	c.saveNewestEpoch([]masterStatus{{"127.0.0.3:7443", workload.Standing{Epoch: begun}}})
	if !c.outdated() {
		t.Errorf("the master still leads in epoch %s, want it outdated", c.epoch())
	}
	if err := errors.Join(os.Remove(file), os.Rename(away, file)); err != nil {
		t.Fatal(err)
	}
	if m, err := c.opts.Dir.Membership(); err != nil || m.StoreEpoch >= m.Epoch.Number {
		t.Errorf("its parts start in epoch %s, %v", m.Epoch, err)
	}
}

// Masters that were about to grant membership and do not may be
// lost by now, and what is left here is what a recovery takes.
func TestFailedRejoinKeepsTheStore(t *testing.T) {
	t.Parallel()
	c := lonely(t)
	if err := os.MkdirAll(c.opts.Dir.Join(datadir.EtcdDir), 0o700); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // they are gone
	if err := newRejoin(c, "a test").followLeaders(ctx, []string{"127.0.0.1:1"}); err == nil {
		t.Error("got no error, although no leader has granted a membership")
	}
	if _, err := os.Stat(c.opts.Dir.Join(datadir.EtcdDir)); err != nil {
		t.Errorf("the store is set aside already: %v", err)
	}
}

// TestNoNewStoreIsTriedAgainLater: a disk that is full stays so for a while, and each
// try starts all parts of the node again.
func TestNoNewStoreIsTriedAgainLater(t *testing.T) {
	t.Parallel()
	c := lonely(t)
	c.m.Version, c.m.Damage, c.failed = 1, "a bad page", "the disk is full"
	if err := c.opts.Dir.Keep(c.m); err != nil {
		t.Fatal(err)
	}
	c.rejoin = newRejoin(c, "a test")
	c.rejoin.remedy = &store.Remedy{Way: store.WayOwn, Voters: []string{c.m.ID}}
	ordered := func() bool {
		m, err := c.opts.Dir.Membership()
		if err != nil {
			t.Fatal(err)
		}
		return m.Begin != nil
	}
	if err := c.rejoin.act(t.Context(), nil); err == nil || ordered() {
		t.Errorf("it is tried again at once: %v", err)
	}
	if s := c.Status(); !strings.Contains(s.Reason, c.failed) {
		t.Errorf("the status does not say why there is no store: %s", s.Reason)
	}
	c.rejoin.began = c.rejoin.began.Add(-RebuildPause)
	if err := c.rejoin.act(t.Context(), nil); err != nil || !ordered() {
		t.Errorf("it is not tried again: %v", err)
	}
}

// TestPowerCutWhileAnEpochBegins: what was lost stays known when the new store is in its
// place and the node does not know it yet.
func TestPowerCutWhileAnEpochBegins(t *testing.T) {
	t.Parallel()
	c := lonely(t)
	if err := store.CreateKeyFile(c.opts.Dir.Join(datadir.StoreKeyFile)); err != nil {
		t.Fatal(err)
	}
	var err error
	if c.opts.Sealer, err = store.LoadKeyFile(c.opts.Dir.Join(datadir.StoreKeyFile)); err != nil {
		t.Fatal(err)
	}
	if c.opts.Snapshots, err = store.NewSnapshotStore(store.SnapshotStoreOptions{Dir: c.opts.Dir.Join(datadir.SnapshotsDir), Sealer: c.opts.Sealer, Logger: c.logger}); err != nil {
		t.Fatal(err)
	}
	c.m.EtcdPeerPort = storetest.FreePort(t)
	member, stop := storetest.Start(t, c.StoreOptions())
	_, err = store.NewCollection[string](member, "things", "thing").Create(t.Context(), "a", "b")
	if stop(); err != nil {
		t.Fatal(err)
	}
	c.m.Version, c.m.Begin = 1, &datadir.Begin{Reason: "a test"}
	if err := c.opts.Dir.Keep(c.m); err != nil {
		t.Fatal(err)
	}
	if err := c.rebuildStore(t.Context()); err != nil || c.failed != "" {
		t.Fatal(err, c.failed)
	}
	gap := func() (from, to int64) {
		if _, err := fmt.Sscanf(string(c.m.Epoch.Gaps), "%d-%d", &from, &to); err != nil {
			t.Fatalf("gaps %q: %v", c.m.Epoch.Gaps, err)
		}
		return from, to
	}
	from, to := gap()
	// The last write has not reached the disk.
	c.m.Begin, c.m.Epoch, c.m.StoreEpoch = &datadir.Begin{Reason: "a test", From: from, Lost: "the last hour"}, workload.Epoch{}, 0
	if err := c.opts.Dir.Keep(c.m); err != nil {
		t.Fatal(err)
	}
	if err := c.rebuildStore(t.Context()); err != nil || c.failed != "" {
		t.Fatal(err, c.failed)
	}
	if a, b := gap(); a != from || b < to || !strings.Contains(c.m.Notice, "the last hour") {
		t.Errorf("lost %d-%d, was %d-%d; %s", a, b, from, to, c.m.Notice)
	}
}
