package daemon

import (
	"errors"
	"log/slog"
	"os"
	"testing"
	"time"

	"piccolo.io/piccolo/node/cluster/advertise"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// TestFullDiskKeepsNoMasterFromItsStart: it works with a certificate that is not on the
// disk, for a new address or after the old one has run out.
func TestFullDiskKeepsNoMasterFromItsStart(t *testing.T) {
	t.Parallel()
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := datadir.Open(t.TempDir())
	ok(err)
	defer func() { ok(dir.Close()) }()
	clock, err := pki.NewClock(pki.ClockOptions{})
	ok(err)
	ca, err := pki.NewCA("farm", clock)
	ok(err)
	identity, err := pki.CreateKey(dir.Path())
	ok(err)
	csr, err := identity.CSR()
	ok(err)
	chain, err := ca.SignNode(csr, pki.NodeProfile{ID: identity.ID(), Role: topology.RoleMaster})
	ok(err)
	ok(errors.Join(ca.Save(dir.Path()), identity.SaveCertificate(chain, ca.PEM())))
	d := &daemon{dir: dir, ident: identity, clock: clock, m: datadir.Membership{ID: identity.ID(), Name: "board1", Role: topology.RoleMaster, Address: "127.0.0.2", Fixed: true}}
	d.opts.Logger = slog.New(slog.NewTextHandler(t.Output(), nil))
	d.source, err = pki.NewSource(identity, clock)
	ok(err)
	// No file takes the place of a folder.
	ok(errors.Join(os.Remove(dir.Join(pki.NodeCrtFile)), os.Mkdir(dir.Join(pki.NodeCrtFile), 0o700)))
	d.address, _, err = advertise.Find(dir, d.m, d.opts.Logger)
	ok(err)
	if err := d.replaceOwn(ca); err != nil || !d.certified() {
		t.Errorf("at a new address: %v, certified %v", err, d.certified())
	}
	old := d.source.Current().NotAfter
	clock.Raise(old.Add(time.Hour))
	if renewed, err := d.renewExpired(); !renewed || err != nil || !d.source.Current().NotAfter.After(old) {
		t.Errorf("after the old one has run out: renewed %v, %v, until %s", renewed, err, d.source.Current().NotAfter)
	}
}
