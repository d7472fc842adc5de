package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/topology"
)

// ResetClock sets this master's time back to its system clock, and returns that time. It calls stop before it changes
// anything, starts nothing, and can be repeated. The subs follow when they connect.
func ResetClock(ctx context.Context, o config.Options, stop func(context.Context) error) (_ time.Time, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("reset the cluster's time: %w", err)
		}
	}()
	o = o.WithDefaults()
	m, err := datadir.ReadMembership(o.DataDir)
	if err == nil && m.Role != topology.RoleMaster {
		err = api.Conflictf("this node is a sub").
			WithHint("run it on the masters; a sub follows them if its own clock is right")
	}
	clock, clockErr := systemClock(o)
	if err := cmp.Or(err, clockErr); err != nil {
		return time.Time{}, err
	}
	ca, err := pki.LoadCA(o.DataDir, clock)
	if err == nil && !clock.Trusted() {
		err = api.Conflictf("the cluster's CA was created at a later time than this node's clock shows").
			WithHint("if the clock is right, replace the CA with `piccolo recover --clock --new-keys`")
	}
	if err == nil {
		err = stop(ctx)
	}
	if err != nil {
		return time.Time{}, err
	}
	dir, err := datadir.Open(o.DataDir)
	if err != nil {
		return time.Time{}, err
	}
	err = errors.Join(redate(ctx, dir, ca, clock, o.CertificateLifetime), dir.Close())
	return clock.Now(), err
}

// systemClock returns a clock without the saved time. The administrator vouches for it, as a time server would.
func systemClock(o config.Options) (*pki.Clock, error) {
	clock, err := pki.NewClock(pki.ClockOptions{Build: o.BuildTime, Wall: o.Wall, Synced: func() bool { return true }})
	if err == nil && !clock.Trusted() {
		err = api.Conflictf("this node's clock is wrong").
			WithHint("set it first, with `timedatectl set-ntp true` or `date -s`")
	}
	return clock, err
}

// redate replaces the two proofs of a later time: the master's certificate and the saved time.
func redate(ctx context.Context, dir *datadir.Dir, ca *pki.CA, clock *pki.Clock, lifetime time.Duration) error {
	m, err := dir.Membership()
	identity, _, identityErr := pki.LoadMember(dir.Path())
	if err := cmp.Or(err, identityErr); err != nil {
		return err
	}
	tls, err := pki.ClientTLS(pki.ClientOptions{CA: identity.CA(), Clock: clock})
	if err != nil {
		return err
	}
	for _, address := range masterconn.Known(dir, m) {
		if conn, err := pki.Dial(ctx, address, tls); err == nil {
			_ = conn.Close() // the handshake has raised the clock, as it would in the daemon
		}
		if !clock.Trusted() {
			return api.Conflictf("the master at %s has a later time, which this node would adopt again", address).
				WithHint("if this node's clock is right, run `systemctl stop piccolo` on all masters, " +
					"and then this command on each")
		}
	}
	var until time.Time
	if old := identity.Certificate(); old != nil {
		until = old.NotAfter // the subs still have the later time
	}
	if err := certify(identity, ca, m, lifetime, until); err != nil {
		return err
	}
	return dir.Remove(datadir.ClockFile)
}
