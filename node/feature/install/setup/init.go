package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"piccolo.io/piccolo/gossip"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cluster/config"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/cluster/masterconn"
	"piccolo.io/piccolo/node/feature/install/preflight"
	"piccolo.io/piccolo/node/host/machine"
	"piccolo.io/piccolo/node/master"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// DefaultCluster is the default cluster name.
const DefaultCluster = "piccolo"

// InitOptions configures the first master of a new cluster.
type InitOptions struct {
	config.Options
	// Name is the node name. It defaults to the host name.
	Name string
	// Cluster is the cluster name. It defaults to DefaultCluster.
	Cluster string
	// Advertise is the address that other nodes use. If it is unset, the address is detected. A nonzero port overrides
	// Options.APIPort.
	Advertise netip.AddrPort
	Labels    map[string]string
	// Waiting, if not nil, is called when the checks are delayed because the board is busy.
	Waiting func(text string)
}

// InitResult describes the cluster that Init created.
type InitResult struct {
	NodeID    string `json:"node_id"`
	Name      string `json:"name"`
	Cluster   string `json:"cluster"`
	ClusterID string `json:"cluster_id"`
	// API is the master's address as host:port.
	API         string `json:"api"`
	Fingerprint string `json:"fingerprint"`
	// JoinToken and JoinCommand admit subs for 24 hours.
	JoinToken   string `json:"join_token"`
	JoinCommand string `json:"join_command"`
	// AdminToken is the path of the administrator's token.
	AdminToken string `json:"admin_token_file"`
	// RecoveryKey is the path of the key that decrypts the cluster's backups.
	RecoveryKey string `json:"recovery_key_file"`
	// Warnings lists readiness and clock problems, each with its suggested fix.
	Warnings []string `json:"warnings"`
}

// Init creates a cluster with this machine as its master. It writes everything that the daemon needs to the data
// directory, but starts nothing. Errors include ErrMember and ErrLocked. If Init fails or is interrupted, the machine
// does not become a node.
func Init(ctx context.Context, o InitOptions) (InitResult, error) {
	res, err := initialize(ctx, o)
	if err != nil {
		return InitResult{}, fmt.Errorf("create cluster: %w", err)
	}
	return res, nil
}

func initialize(ctx context.Context, o InitOptions) (res InitResult, err error) {
	if found, err := preflight.Overlap(o.NetworkRange); err == nil && found != "" {
		return res, topology.Invalidf("%s: choose another range with --network", found)
	}
	warned, err := o.createFirst(ctx, nil, func(o InitOptions, dir *datadir.Dir, m datadir.Membership) error {
		res, err = found(dir, o, m)
		return err
	})
	res.Warnings = append(warned, res.Warnings...)
	if err == nil {
		res.Warnings = append(res.Warnings, clearLeftovers(ctx, o.Options, res.ClusterID)...)
	}
	return res, err
}

// createFirst runs the readiness checks, calls create to set this board up as the first node of a cluster, and returns
// the checks' warnings. It clears the data directory before create and again after a failure, except for the files in
// keep.
func (o InitOptions) createFirst(
	ctx context.Context,
	keep []string,
	create func(InitOptions, *datadir.Dir, datadir.Membership) error,
) (warned []string, err error) {
	m, err := o.membership()
	if err != nil {
		return nil, err
	}
	o.Options = o.WithDefaults()
	if err := datadir.Foreign(o.DataDir); err != nil {
		return nil, err
	}
	dir, created, err := datadir.Take(ctx, o.DataDir)
	if err != nil {
		return nil, err
	}
	defer func() {
		err = errors.Join(err, dir.Close())
		if err != nil && created {
			err = errors.Join(err, os.RemoveAll(dir.Path()))
		}
	}()
	if err := dir.Vacant(); err != nil {
		return nil, err
	}
	report, err := preflight.Join(ctx, o.Options, m, readiness.Options{}, o.Waiting)
	if err != nil {
		return nil, err
	}
	if err := dir.Clear(keep...); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, dir.Clear(keep...))
		}
	}()
	return warnings(report, m.Name, o.Advertise, nil), create(o, dir, m)
}

// membership validates the options and fills in defaults.
func (o InitOptions) membership() (datadir.Membership, error) {
	if err := o.Validate(); err != nil {
		return datadir.Membership{}, err
	}
	o.Options = o.WithDefaults()
	m := datadir.Membership{
		Name: o.Name, Role: topology.RoleMaster, Cluster: cmp.Or(o.Cluster, DefaultCluster),
		APIPort: o.APIPort, GossipPort: o.GossipPort, EtcdPeerPort: o.EtcdPeerPort,
		Address: o.Advertise.Addr().String(), Fixed: o.Advertise.IsValid(), Link: o.Link,
	}
	var err error
	if m.Name == "" {
		if m.Name, err = machine.HostName(); err != nil {
			return m, err
		}
	}
	if err := topology.ValidateName(m.Name); err != nil {
		return m, topology.Invalidf("node: %w", err)
	}
	if err := topology.ValidateName(m.Cluster); err != nil {
		return m, topology.Invalidf("cluster: %w", err)
	}
	if err := topology.ValidateLabels(o.Labels); err != nil {
		return m, topology.Invalidf("%w", err)
	}
	if !m.Fixed {
		addr, err := machine.Address()
		if err != nil {
			return m, err
		}
		m.Address = addr.String()
	}
	if p := o.Advertise.Port(); p != 0 {
		m.APIPort = int(p)
	}
	m.Masters = []string{workload.HostPort(m.Address, m.APIPort)}
	m.Follow(workload.FirstEpoch())
	return m, nil
}

// warnings lists the problems that did not prevent the node from being set up. An advertised address that this machine
// does not have is not an error, because a router may forward it.
func warnings(report readiness.Report, name string, advertise netip.AddrPort, others []topology.Node) []string {
	out := preflight.Warnings(report)
	if advertise.IsValid() && !isOurs(advertise.Addr()) {
		out = append(out, fmt.Sprintf("no interface of this machine has the address %s: "+
			"other nodes can use it only if a router forwards it (see: ip address)", advertise.Addr()))
	}
	return append(out, exposed(name, advertise, others)...)
}

// isOurs reports whether an interface of this machine has the address.
func isOurs(a netip.Addr) bool {
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(a, 0)))
	if err == nil {
		err = conn.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}

// found writes the initial state of a new cluster.
func found(dir *datadir.Dir, o InitOptions, m datadir.Membership) (InitResult, error) {
	clock, err := o.Clock(dir)
	if err != nil {
		return InitResult{}, err
	}
	ca, join, seed, err := createKeys(dir, m.Cluster, clock, "made by init")
	if err != nil {
		return InitResult{}, err
	}
	m.Fingerprint = ca.Fingerprint()
	m.ClusterID = clusterbackup.ClusterIDOf(ca.Fingerprint())
	if m.ID, err = ownCertificate(dir, ca, m, o.CertificateLifetime); err != nil {
		return InitResult{}, err
	}
	seed.Cluster = topology.ClusterTopology{
		ID:     m.ClusterID,
		Name:   m.Cluster,
		Type:   topology.TypeBasic,
		Config: topology.DefaultConfig(),
	}
	seed.Cluster.Config.LogStorage = topology.LogStorageAuto
	if seed.Node, err = o.firstNode(m, clock.Now()); err != nil {
		return InitResult{}, err
	}
	if err := dir.WriteJSON(datadir.SeedFile, seed); err != nil {
		return InitResult{}, err
	}
	if err := errors.Join(clock.Save(), dir.Keep(m)); err != nil {
		return InitResult{}, err
	}
	return resultOf(dir, m, join, clockWarning(clock, seed.JoinToken)), nil
}

func resultOf(dir *datadir.Dir, m datadir.Membership, join auth.Token, warnings []string) InitResult {
	return InitResult{
		NodeID:      m.ID,
		Name:        m.Name,
		Cluster:     m.Cluster,
		ClusterID:   m.ClusterID,
		API:         m.Masters[0],
		Fingerprint: m.Fingerprint,
		JoinToken:   join.Reveal(),
		JoinCommand: "piccolo join " + m.Masters[0] + " --token " + join.Reveal(),
		AdminToken:  dir.Join(datadir.AdminTokenFile),
		RecoveryKey: dir.Join(datadir.RecoveryKeyFile),
		Warnings:    append([]string{}, warnings...),
	}
}

// clockWarning returns a warning if the clock is not trusted. Correcting the clock later fixes everything except the
// first join token, whose expiry is based on the wrong time.
func clockWarning(clock *pki.Clock, join auth.JoinRecord) []string {
	doubt := clock.Doubt()
	if doubt == "" {
		return nil
	}
	return []string{fmt.Sprintf("clock: the time %s is not trusted: %s. "+
		"If it is wrong, set it (`timedatectl set-ntp true` or `date -s`) and replace the join token, "+
		"which would be valid until %s: `piccolo token create`, `piccolo token rm %s`",
		clock.Now().UTC().Format(time.DateTime+" UTC"), doubt, join.ExpiresAt.UTC().Format(time.DateOnly), join.ID)}
}

// createKeys writes a CA, the store, gossip and recovery keys and an administrator's token to dir. It returns a join
// token, and a seed with the records for all of them. origin describes the tokens.
func createKeys(
	dir *datadir.Dir,
	cluster string,
	clock *pki.Clock,
	origin string,
) (ca *pki.CA, join auth.Token, seed master.Seed, err error) {
	if ca, err = pki.NewCA(cluster, clock); err != nil {
		return nil, join, seed, err
	}
	now := clock.Now()
	keyring := gossip.Keyring{Primary: gossip.NewKey()}
	admin, user, adminErr := auth.NewAPIToken(auth.APIOptions{
		Fingerprint: ca.Fingerprint(),
		Now:         now,
		Description: origin,
	})
	join, record, joinErr := auth.NewJoinToken(auth.JoinOptions{
		Fingerprint: ca.Fingerprint(),
		Now:         now,
		Description: origin,
	})
	recovery, err := clusterbackup.NewKey(cluster, ca.Fingerprint(), now)
	if err := cmp.Or(err, adminErr, joinErr); err != nil {
		return nil, join, seed, err
	}
	root := auth.Creator{User: "root"}
	user.CreatedBy = root
	record.CreatedBy = root
	seed = master.Seed{
		AdminUser: user, JoinToken: record, Keyring: masterconn.WireKeyring(keyring),
		Recovery: backuprecord.RecoveryKey{Recipient: recovery.Recipient(), CreatedAt: recovery.Created},
	}
	return ca, join, seed, cmp.Or(
		ca.Save(dir.Path()),
		store.CreateKeyFile(dir.Join(datadir.StoreKeyFile)),
		dir.Write(datadir.GossipFile, keyring.Encode()),
		dir.Write(datadir.AdminTokenFile, []byte(admin.Reveal()+"\n")),
		dir.Write(datadir.RecoveryKeyFile, recovery.Encode()))
}

// ownCertificate creates the first master's key and signs its certificate.
func ownCertificate(dir *datadir.Dir, ca *pki.CA, m datadir.Membership, lifetime time.Duration) (string, error) {
	identity, err := pki.CreateKey(dir.Path())
	if err != nil {
		return "", err
	}
	return identity.ID(), certify(identity, ca, m, lifetime, time.Time{})
}

// certify signs and saves a master's certificate.
func certify(identity *pki.Identity, ca *pki.CA, m datadir.Membership, lifetime time.Duration, until time.Time) error {
	csr, err := identity.CSR()
	if err != nil {
		return err
	}
	addr, err := netip.ParseAddr(m.Address)
	if err != nil {
		return fmt.Errorf("address %q: %w", m.Address, err)
	}
	chain, err := ca.SignNode(csr, pki.NodeProfile{
		ID:       identity.ID(),
		Role:     m.Role,
		IPs:      []netip.Addr{addr},
		DNSNames: []string{m.Name},
		Lifetime: lifetime,
		Until:    until,
	})
	if err != nil {
		return err
	}
	return identity.SaveCertificate(chain, ca.PEM())
}

// firstNode returns the record of a new cluster's master.
func (o InitOptions) firstNode(m datadir.Membership, now time.Time) (n topology.Node, err error) {
	n = topology.Node{
		ID:         m.ID,
		Name:       m.Name,
		IP:         m.Address,
		Role:       m.Role,
		Seat:       topology.SeatVoter,
		CreatedAt:  now,
		Labels:     o.labels(),
		Version:    o.Version,
		Format:     topology.Format,
		Platform:   machine.Platform(),
		GossipPort: m.GossipPort,
		APIPort:    m.APIPort,
		MachineID:  machine.ID(),
	}
	n.PublicPorts = topology.Unlisted
	if n, err = topology.Apply(n, topology.SignalRequested, nil, now); err != nil {
		return n, err
	}
	return topology.Apply(n, topology.SignalApproved, nil, now)
}

// labels returns a copy of the labels that is never nil.
func (o InitOptions) labels() map[string]string {
	out := map[string]string{}
	maps.Copy(out, o.Labels)
	return out
}
