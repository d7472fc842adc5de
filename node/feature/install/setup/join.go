package setup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v7"
	"golang.org/x/sync/errgroup"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/discovery"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/host/netmon"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// JoinOptions configures Join.
type JoinOptions struct {
	config.Options
	// Master is the host or host:port of any master. The default port is 7443. If Master is empty, a master of the
	// token's cluster is discovered on the local networks.
	Master string
	// Token is the join token. It may be empty if this machine is already a node.
	Token     string
	Role      topology.Role
	Name      string
	Advertise netip.AddrPort
	Labels    map[string]string
	// Rekey replaces the certificates and keys of a node whose cluster has new keys. See NewKeys.
	Rekey bool
	// Stop, if not nil, stops the daemon. Rekey calls it once the master has admitted the node.
	Stop func(context.Context) error
	// SetClock, if not nil, is called with the master's time if this board's clock is far off.
	SetClock func(time.Time) error
	// Progress, if not nil, is called with a description of each step. slow marks a message that must be shown to
	// the user, such as a wait for approval that may take hours.
	Progress func(step string, slow bool)
}

// JoinResult describes a successful join.
type JoinResult struct {
	NodeID  string        `json:"node_id"`
	Name    string        `json:"name"`
	Cluster string        `json:"cluster"`
	Role    topology.Role `json:"role"`
	Master  string        `json:"master"`
	// Already is set if the machine was already in the cluster and nothing was done.
	Already bool `json:"already"`
	// Warnings lists readiness problems, each with its suggested fix.
	Warnings []string `json:"warnings"`
}

// Join adds this machine to a master's cluster. It runs the join gate, enrolls over a connection pinned to the token's
// CA, and writes everything that the daemon needs to the data directory. It starts nothing.
//
// Join changes nothing on a node that is already in the token's cluster, or on any node if no token is given. It
// returns datadir.ErrMember if the request would require the node to leave first.
//
// After a failed join the machine is not a node. If the master may have recorded the request, the key is kept, so that
// a retry resumes the request instead of creating a second node with the same name.
func Join(ctx context.Context, o JoinOptions) (JoinResult, error) {
	if o.Progress == nil {
		o.Progress = func(string, bool) {}
	}
	res, err := join(ctx, o)
	if err != nil && o.Master == "" {
		return JoinResult{}, fmt.Errorf("join cluster: %w", err)
	}
	if err != nil {
		return JoinResult{}, fmt.Errorf("join cluster at %s: %w", o.Master, err)
	}
	return res, nil
}

func join(ctx context.Context, o JoinOptions) (_ JoinResult, err error) {
	if o.Rekey {
		return rekey(ctx, o)
	}
	if o.Token == "" {
		if known, err := datadir.ReadMembership(o.WithDefaults().DataDir); err == nil {
			return o.again(known)
		}
	}
	token, m, err := o.membership()
	if err != nil {
		return JoinResult{}, err
	}
	o.Options = o.WithDefaults()
	if known, err := datadir.ReadMembership(o.DataDir); err == nil && known.Fingerprint == token.Fingerprint {
		return o.again(known)
	}
	if err := datadir.Foreign(o.DataDir); err != nil {
		return JoinResult{}, err
	}
	dir, created, err := datadir.Take(ctx, o.DataDir)
	if err != nil {
		return JoinResult{}, err
	}
	e := &enrolment{opts: o, dir: dir, m: m, token: token}
	defer func() {
		err = errors.Join(err, dir.Close())
		if err != nil && created && !e.known {
			err = errors.Join(err, os.RemoveAll(dir.Path()))
		}
	}()
	if err := dir.Vacant(); err != nil {
		return JoinResult{}, err
	}
	return e.run(ctx)
}

// again handles a join on a machine that is already in the cluster. It rejects a role, name or address that differs
// from the current one instead of ignoring it.
func (o JoinOptions) again(known datadir.Membership) (JoinResult, error) {
	refuse := func(what string, asked any) (JoinResult, error) {
		return JoinResult{}, fmt.Errorf("%w: it is %s, a %s of cluster %s at %s, "+
			"and cannot change its %s to %v without leaving first",
			datadir.ErrMember, known.Name, known.Role, known.Cluster, known.Address, what, asked)
	}
	switch {
	case o.Role != "" && o.Role != known.Role:
		return refuse("role", o.Role)
	case o.Name != "" && o.Name != known.Name:
		return refuse("name", o.Name)
	case o.Advertise.IsValid() && o.Advertise.Addr().String() != known.Address:
		return refuse("address", o.Advertise.Addr())
	}
	return JoinResult{
		NodeID:   known.ID,
		Name:     known.Name,
		Cluster:  known.Cluster,
		Role:     known.Role,
		Master:   o.Master,
		Already:  true,
		Warnings: []string{},
	}, nil
}

// membership validates the options before anything is written or dialed.
func (o *JoinOptions) membership() (auth.Token, datadir.Membership, error) {
	m := datadir.Membership{
		Name:  o.Name,
		Role:  cmp.Or(o.Role, topology.RoleSub),
		Fixed: o.Advertise.IsValid(),
		Link:  o.Link,
	}
	if err := o.Validate(); err != nil {
		return auth.Token{}, m, err
	}
	d := o.WithDefaults()
	m.APIPort = d.APIPort
	m.GossipPort = d.GossipPort
	m.EtcdPeerPort = d.EtcdPeerPort
	if !m.Role.Valid() {
		return auth.Token{}, m, topology.Invalidf("invalid role %q: must be sub or master", m.Role)
	}
	if m.Role == topology.RoleSub {
		m.APIPort, m.EtcdPeerPort = 0, 0
	}
	token, err := auth.ParseJoinToken(o.Token)
	if err != nil {
		return token, m, topology.Invalidf("%w", err)
	}
	if o.Master != "" {
		if o.Master, err = config.MasterAddress(o.Master); err != nil {
			return token, m, topology.Invalidf("%w", err)
		}
	}
	if m.Name == "" {
		if m.Name, err = machine.HostName(); err != nil {
			return token, m, err
		}
	}
	if err := topology.ValidateName(m.Name); err != nil {
		return token, m, topology.Invalidf("node: %w", err)
	}
	if err := topology.ValidateLabels(o.Labels); err != nil {
		return token, m, topology.Invalidf("%w", err)
	}
	return token, m, nil
}

type enrolment struct {
	opts  JoinOptions
	dir   *datadir.Dir
	m     datadir.Membership
	token auth.Token
	clock *pki.Clock
	tls   *tls.Config
	// pinned holds the CA once the master has presented it.
	pinned *pki.Pinned
	// known is set if the master may have a record of this board's key.
	known bool
	// seen is this board's source address as seen by the master.
	seen netip.AddrPort
	// roundTrip is the minimum round-trip time to the master.
	roundTrip time.Duration
}

// farRoundTrip is a round-trip time above that of any LAN, and above what the LAN link profiles allow for.
const farRoundTrip = 120 * time.Millisecond

// pin finds a master of the token's CA, sets the clock from it if that was requested, and returns its time.
func (e *enrolment) pin(ctx context.Context) (masterTime time.Time, err error) {
	if e.clock, err = pki.NewClock(pki.ClockOptions{Build: e.opts.BuildTime}); err != nil {
		return masterTime, err
	}
	if e.tls, e.pinned, err = pki.EnrolTLS(e.token.Fingerprint, e.clock); err != nil {
		return masterTime, err
	}
	if masterTime, err = e.meet(ctx); err != nil {
		return masterTime, err
	}
	return masterTime, e.opts.adoptClock(time.Now(), masterTime)
}

func (e *enrolment) run(ctx context.Context) (JoinResult, error) {
	masterTime, err := e.pin(ctx)
	if err != nil {
		return JoinResult{}, err
	}
	if err := e.reachable(); err != nil {
		return JoinResult{}, err
	}
	if e.m.Link == "" && e.roundTrip > farRoundTrip {
		e.m.Link = string(gossip.ProfileWAN)
		message := fmt.Sprintf("the master is %d ms away: using the wan link profile", e.roundTrip.Milliseconds())
		e.opts.Progress(message, true)
	}
	e.opts.Progress("checking this board", false)
	report, err := e.gate(ctx, masterTime)
	if err != nil {
		return JoinResult{}, err
	}
	e.opts.Progress("enrolling", false)
	admission, err := e.enrol(ctx, report)
	if err != nil {
		return JoinResult{}, err
	}
	res := JoinResult{
		NodeID:   e.m.ID,
		Name:     e.m.Name,
		Cluster:  e.m.Cluster,
		Role:     e.m.Role,
		Master:   e.opts.Master,
		Warnings: warnings(report, e.m.Name, e.opts.Advertise, admission.View.Nodes),
	}
	res.Warnings = append(res.Warnings, clearLeftovers(ctx, e.opts.Options, e.m.ClusterID)...)
	if admission.Plan.Network != nil {
		if found, err := preflight.Overlap(admission.Plan.Network.Range); err == nil && found != "" {
			res.Warnings = append(res.Warnings, found+" ("+readiness.OverlapMend+")")
		}
	}
	if apart := topology.MastersApart(admission.View.Nodes); apart != "" && e.m.Role == topology.RoleMaster {
		res.Warnings = append(res.Warnings, apart)
	}
	if err := e.probeGossip(ctx, admission); err != nil {
		res.Warnings = append(res.Warnings, fmt.Sprintf("cannot reach the master with UDP gossip: %v "+
			"(open port %d, UDP and TCP, in both directions)", err, e.opts.GossipPort))
	}
	return res, nil
}

// reachable rejects a master behind NAT, because all nodes must be able to reach it. With --advertise, the user is
// assumed to have forwarded its ports.
func (e *enrolment) reachable() error {
	if e.m.Role != topology.RoleMaster || e.m.Fixed || !e.seen.IsValid() || isOurs(e.seen.Addr().Unmap()) {
		return nil
	}
	return topology.Invalidf("a board behind a router cannot be a master, because other nodes cannot reach it "+
		"(the master sees it as %s): "+
		"join it as a sub, or forward its ports and specify the router's address with --advertise",
		e.seen.Addr().Unmap())
}

// meet discovers masters if none was specified, and returns the time of the first one that proves it belongs to the
// token's cluster. Any host on the network can claim to be a master.
func (e *enrolment) meet(ctx context.Context) (time.Time, error) {
	masters := []string{e.opts.Master}
	if e.opts.Master == "" {
		var err error
		if masters, err = discovery.Nearby(ctx, e.token.Fingerprint, mdns.Browse, e.opts.Progress); err != nil {
			return time.Time{}, err
		}
	}
	e.opts.Progress("checking the master's identity", false)
	greet := e.greet
	if len(masters) == 1 { // with several masters, try the next one instead of waiting
		greet = e.greetBusy
	}
	var all error
	for _, e.opts.Master = range masters {
		at, err := greet(ctx)
		if e.catchUp(err) {
			at, err = greet(ctx)
		}
		if err == nil {
			return at, nil
		}
		if len(masters) > 1 {
			err = fmt.Errorf("%s: %w", e.opts.Master, err)
		}
		all = errors.Join(all, err)
	}
	return time.Time{}, all
}

// greetBusy is like greet but retries while the master is too busy to respond. It retries only on the default port: a
// silent listener on another port is probably not a master.
func (e *enrolment) greetBusy(ctx context.Context) (time.Time, error) {
	reported := false
	_, port, err := net.SplitHostPort(e.opts.Master)
	if err != nil || port != strconv.Itoa(config.DefaultAPIPort) {
		return e.greet(ctx)
	}
	at, err := backoff.Retry(ctx, func() (time.Time, error) {
		at, err := e.greet(ctx)
		if err != nil && !errors.Is(err, pki.ErrSilent) {
			return at, backoff.Permanent(err)
		}
		if err != nil && !reported {
			reported = true
			e.opts.Progress(busyText(e.opts.Master), true)
		}
		return at, err
	}, backoff.WithMaxElapsedTime(registrationTimeout))
	return at, backoff.LastError(err)
}

func busyText(master string) string {
	return "waiting for the master at " + master + ", which is too busy to answer; press Ctrl-C to cancel"
}

// greet connects to the master, pins its CA and returns its time.
func (e *enrolment) greet(ctx context.Context) (time.Time, error) {
	var roundTrip atomic.Int64
	transport := &http.Transport{
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			config := e.tls.Clone()
			config.NextProtos = []string{"http/1.1"}
			conn, err := pki.Dial(ctx, address, config)
			if err != nil {
				return nil, err
			}
			roundTrip.Store(int64(machine.RoundTrip(conn.NetConn())))
			return conn, nil
		},
		DisableKeepAlives: true,
	}
	defer transport.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, 2*pki.DialTimeout) // let pki.Dial time out first, with a more precise error
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+e.opts.Master+"/healthz", nil)
	if err != nil {
		return time.Time{}, err
	}
	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return time.Time{}, greetError(err)
	}
	e.roundTrip = time.Duration(roundTrip.Load())
	e.seen, _ = netip.ParseAddrPort(resp.Header.Get(workload.ClientAddressHeader)) // zero if it is absent
	at, err := http.ParseTime(resp.Header.Get("Date"))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return time.Time{}, fmt.Errorf("%w: %w", pki.ErrNotPiccolo, err)
	}
	return at, nil
}

// greetError removes net/http's wrapping, because the caller already names the master.
func greetError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return unanswered{accepts: errors.Is(err, pki.ErrSilent)}
	}
	return cmp.Or(errors.Unwrap(err), err)
}

// unanswered is the error for a master that did not respond in time. accepts is set if the TCP connection succeeded.
type unanswered struct{ accepts bool }

func (unanswered) Error() string { return fmt.Sprintf("no response within %s", pki.DialTimeout) }

func (u unanswered) Is(target error) bool {
	return target == context.DeadlineExceeded || u.accepts && target == pki.ErrSilent
}

// gate runs the join gate with the master's address and time.
func (e *enrolment) gate(ctx context.Context, masterTime time.Time) (readiness.Report, error) {
	measured := time.Now()
	return preflight.Join(ctx, e.opts.Options, e.m, readiness.Options{
		Master:     e.opts.Master,
		MasterTime: func(context.Context) (time.Time, error) { return masterTime.Add(time.Since(measured)), nil },
	}, func(text string) { e.opts.Progress(text, true) })
}

func (e *enrolment) registration(ctx context.Context, report readiness.Report) workload.Registration {
	host, _ := os.Hostname()
	r := workload.Registration{
		NodeID:     e.m.ID,
		Name:       e.m.Name,
		Hostname:   host,
		IP:         e.m.Address,
		Role:       e.m.Role,
		Token:      e.token.Reveal(),
		Resources:  agent.Resources(ctx, e.opts.DataDir),
		Platform:   machine.Platform(),
		Labels:     e.opts.Labels,
		Version:    e.opts.Version,
		Format:     topology.Format,
		MachineID:  machine.ID(),
		GossipPort: e.m.GossipPort,
		APIPort:    e.m.APIPort,
		Time:       e.clock.Now(),
		Hardware:   machine.Hardware(),
	}
	for _, res := range report.Results {
		if res.Severity.Bad() {
			r.Readiness = append(r.Readiness, workload.Finding{
				Check:    res.Check,
				Severity: workload.Severity(res.Severity),
				Found:    res.Found,
				Mend:     res.Mend,
			})
		}
	}
	return r
}

// keep saves the admission to the data directory. It writes node.json last.
func (e *enrolment) keep(ctx context.Context, identity *pki.Identity, a workload.Admission) error {
	keyring, err := masterconn.GossipKeyring(a.Keyring)
	if err != nil {
		return err
	}
	kept, err := cache.New(cache.Options{Dir: e.dir.Join(datadir.CacheDir)})
	if err != nil {
		return err
	}
	// Each function syncs its file. Run them concurrently, because syncing takes most of a join's time on an SD card.
	var files errgroup.Group
	files.Go(func() error { return identity.SaveCertificate(a.Certificate, e.pinned.CAPEM()) })
	files.Go(func() error { return e.dir.Write(datadir.GossipFile, keyring.Encode()) })
	files.Go(func() error {
		_, err := cache.Save(kept, "plan", a.Plan)
		return err
	})
	files.Go(func() error {
		_, err := cache.Save(kept, "view", a.View)
		return err
	})
	if err := files.Wait(); err != nil {
		return err
	}
	e.m.Name = a.Name
	e.m.Cluster = a.View.ClusterName
	e.m.ClusterID = a.View.ClusterID
	e.m.Fingerprint = e.token.Fingerprint
	e.m.Masters = []string{e.opts.Master}
	if own, err := netmon.Places(); err == nil { // on error, the daemon records the interface at its first start
		if i := slices.IndexFunc(own, func(p netmon.Place) bool { return p.Addr.String() == e.m.Address }); i >= 0 {
			e.m.Interface = own[i].Interface
		}
	}
	e.m.Follow(a.View.Epoch)
	if e.m.Role == topology.RoleMaster {
		if e.m.Peers, err = e.becomeMaster(ctx, identity, a); err != nil {
			return err
		}
	}
	return e.dir.Keep(e.m)
}

// becomeMaster adds a board that joins as a master to the store's membership.
func (e *enrolment) becomeMaster(ctx context.Context, identity *pki.Identity, a workload.Admission) ([]string, error) {
	source, err := pki.NewSource(identity, e.clock)
	if err != nil {
		return nil, err
	}
	masters := a.View.Masters()
	if len(masters) == 0 {
		masters = []string{e.opts.Master}
	}
	peerAddress := workload.HostPort(e.m.Address, e.m.EtcdPeerPort)
	return masterconn.JoinStore(ctx, e.dir, source, e.clock, masters, peerAddress, false)
}

// probeGossip sends a UDP probe to another master. It skips lost masters, which would not respond on any network.
func (e *enrolment) probeGossip(ctx context.Context, a workload.Admission) error {
	keyring, err := masterconn.GossipKeyring(a.Keyring)
	if err != nil {
		return err
	}
	own, err := netip.ParseAddr(e.m.Address)
	if err != nil {
		return err
	}
	profile, err := config.LinkProfile(e.m.Link)
	if err != nil {
		return err
	}
	for _, n := range a.View.Nodes {
		addr, err := netip.ParseAddr(n.IP)
		if n.Role != topology.RoleMaster || n.Lost() || n.ID == e.m.ID || err != nil {
			continue
		}
		port := uint16(e.m.GossipPort)
		return gossip.Probe(ctx, gossip.Options{
			ID:        e.m.ID,
			Bind:      machine.AnyAddress(port),
			Advertise: netip.AddrPortFrom(own, port),
			Keyring:   keyring,
			Profile:   profile,
			Network:   e.opts.Network,
		}, netip.AddrPortFrom(addr, uint16(n.GossipPort)), n.ID)
	}
	return nil
}
