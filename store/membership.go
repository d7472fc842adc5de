package store

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"
	"go.uber.org/zap"

	"piccolo.io/piccolo/topology/lean"
)

const (
	// announced is a marker stored in an added member's otherwise unused client URLs. The member clears it when it
	// starts. etcd marks unstarted members with an empty name instead.
	announced = "piccolo:announced"
	// caughtUpEntries is the maximum lag at which a learner counts as caught up.
	caughtUpEntries = catchUpEntries / 2
	// recheckBeats is the number of heartbeats after which an inactive member is checked again. Raft resets its record
	// of active members at every election timeout.
	recheckBeats = 2
)

// Peer describes a cluster member, which may be the local one.
type Peer struct {
	Name    string
	Address string // "IP:port" that other members dial
	Learner bool   // replicates and serves reads, but does not vote
	Started bool   // has started and caught up at least once since it was added
	Leader  bool
	// Found is the address at which Find verified the peer, if it differs from Address.
	Found string
	// Health is nil unless this member is the leader, because only the leader is in contact with all members.
	Health *Health
}

// Health is the leader's view of a peer.
type Health struct {
	// Reachable reports whether the peer responded within the last one or two election timeouts.
	Reachable bool
	// CaughtUp reports whether the peer is reachable and lacks only entries that are in flight.
	CaughtUp bool
	// Match is the latest Raft entry known to be on the peer's disk, and Behind is the number of entries it lacks.
	Match, Behind uint64
}

func (p Peer) reachable() bool { return p.Health != nil && p.Health.Reachable }
func (p Peer) ready() bool     { return p.Health != nil && p.Health.CaughtUp }
func (p Peer) canLead() bool   { return !p.Learner && !p.Leader && p.reachable() }

// Peers returns this member's view of the membership, sorted by name. It needs no quorum, so the result may be stale on
// a partitioned member. On the leader, it may wait a few heartbeats to recheck inactive members.
func (m *Member) Peers(ctx context.Context) ([]Peer, error) {
	r, err := m.roster(ctx, false)
	if err != nil {
		return nil, fmt.Errorf("list the store's members: %w", err)
	}
	return r.peers, nil
}

// AddLearner adds a learner, which must then be started with this name and address, an empty directory and
// Options.Join. It does nothing if the member already exists. It returns ErrConflict if the name or the address is used
// by a different entry in the membership.
//
// All membership changes must be made on the leader (ErrNotLeader) and one at a time (ErrChangePending), and are
// rejected if they would put the quorum at risk (ErrQuorumAtRisk).
func (m *Member) AddLearner(ctx context.Context, name, address string) error {
	return m.change(ctx, change{kind: addLearner, name: name, address: address})
}

// Promote makes a learner a voter. It does nothing if the member already votes. It fails with ErrNotCaughtUp or
// ErrNotFound.
func (m *Member) Promote(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: promoteMember, name: name})
}

// Remove permanently removes a member, whose Run then returns ErrRemoved. It does nothing if there is no such member. A
// leader asked to remove itself transfers leadership and returns ErrNotLeader.
func (m *Member) Remove(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: removeMember, name: name})
}

// Move changes a member's address in the membership. It does nothing if the address is unchanged. It fails with
// ErrNotFound or ErrConflict.
func (m *Member) Move(ctx context.Context, name, address string) error {
	return m.change(ctx, change{kind: moveMember, name: name, address: address})
}

// Displace frees a member's address for another member by replacing it with an unroutable placeholder until the next
// Move. Existing connections are kept. It does nothing if the member is already displaced, and fails with ErrNotFound.
func (m *Member) Displace(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: displaceMember, name: name})
}

// change applies c unless another change is in progress.
func (m *Member) change(ctx context.Context, c change) error {
	err := c.check()
	if err == nil {
		select {
		case m.changing <- struct{}{}:
			err = m.changeNow(ctx, c)
			<-m.changing
		default:
			err = ErrChangePending
		}
	}
	if err != nil {
		return fmt.Errorf("%s store member %s: %w", c.kind, c.name, err)
	}
	return nil
}

func (m *Member) changeNow(ctx context.Context, c change) error {
	r, err := m.roster(ctx, true)
	if err != nil {
		return err
	}
	if !r.leads {
		return m.notLeader()
	}
	c = c.complete(r.peers)
	needed, err := decide(r.peers, c)
	if err != nil || !needed {
		return err
	}
	if c.kind == removeMember && c.name == m.opts.Name {
		return m.handOver(ctx, r)
	}
	_, err = call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (struct{}, error) {
		return struct{}{}, m.propose(ctx, c, r.ids[c.name])
	})
	if err != nil {
		return err
	}
	return m.commitNoop(ctx)
}

// commitNoop commits an empty transaction so that a majority learns that the preceding change was committed. A member
// applies a change only once it learns that. If the leader died first, the others would wait for votes that are no
// longer needed, forever if those members are gone. Any later entry carries the commit index.
func (m *Member) commitNoop(ctx context.Context) error {
	_, err := call(ctx, m, func(ctx context.Context, c *clientv3.Client) (struct{}, error) {
		never := clientv3.Compare(clientv3.ModRevision(leaderKey), "=", -1)
		_, err := c.Txn(ctx).If(never).Then(clientv3.OpDelete(leaderKey)).Commit()
		return struct{}{}, err
	})
	return err
}

func (m *Member) notLeader() error {
	if l := m.Leader(); l.Name != "" {
		return fmt.Errorf("send the request to the leader %s: %w", l.Name, ErrNotLeader)
	}
	return fmt.Errorf("no leader is known; try again: %w", ErrNotLeader)
}

// handOver transfers leadership to the most up-to-date reachable voter, which avoids an election when the leader
// leaves. Raft abandons a transfer after an election timeout, so handOver repeats it.
func (m *Member) handOver(ctx context.Context, r roster) error {
	var successor Peer
	for _, p := range r.peers {
		if p.canLead() && (successor.Health == nil || p.Health.Match > successor.Health.Match) {
			successor = p
		}
	}
	ctx, cancel := context.WithTimeout(ctx, m.opts.RequestTimeout)
	defer cancel()
	again := time.NewTicker(electionTicks * m.opts.Heartbeat)
	defer again.Stop()
	for {
		v, changed := m.leads.get()
		if !v.Self {
			return fmt.Errorf("leadership was transferred to %s; send the request there: %w",
				successor.Name, ErrNotLeader)
		}
		m.node.TransferLeadership(ctx, v.id, uint64(r.ids[successor.Name]))
		select {
		case <-changed:
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("transfer leadership to %s: %w", successor.Name, ErrNoQuorum)
		case <-m.life.Done():
			return ErrClosed
		}
	}
}

// propose submits the change to etcd. It is idempotent, so it can be retried after a lost response.
func (m *Member) propose(ctx context.Context, c change, id types.ID) error {
	server := m.etcd.Server
	if m.node.Status().RaftState != raft.StateLeader {
		return m.notLeader()
	}
	var err error
	switch c.kind {
	case addLearner:
		sameName := func(p *membership.Member) bool { return p.Name == c.name }
		if slices.ContainsFunc(server.Cluster().Members(), sameName) {
			return nil
		}
		_, err = server.AddMember(ctx, membership.Member{
			ID:             types.ID(randomID()), // a removed member's ID can never be reused
			RaftAttributes: membership.RaftAttributes{PeerURLs: []string{m.opts.peerURL(c.address)}, IsLearner: true},
			Attributes:     membership.Attributes{Name: c.name, ClientURLs: []string{announced}},
		})
	case promoteMember:
		_, err = server.PromoteMember(ctx, uint64(id))
	case removeMember:
		_, err = server.RemoveMember(ctx, uint64(id))
	case moveMember, displaceMember:
		_, err = server.UpdateMember(ctx, membership.Member{
			ID:             id,
			RaftAttributes: membership.RaftAttributes{PeerURLs: []string{m.opts.peerURL(c.address)}},
		})
	}
	return c.explain(err)
}

// explain maps etcd's errors to this package's.
func (c change) explain(err error) error {
	switch {
	case errors.Is(err, membership.ErrMemberNotLearner) && c.kind == promoteMember,
		(errors.Is(err, membership.ErrIDNotFound) || errors.Is(err, membership.ErrIDRemoved)) && c.kind == removeMember:
		return nil // applied by an earlier attempt
	case errors.Is(err, membership.ErrIDNotFound), errors.Is(err, membership.ErrIDRemoved):
		return ErrNotFound
	case errors.Is(err, membership.ErrPeerURLexists):
		return fmt.Errorf("%s is the address of another member: %w", c.address, ErrConflict)
	case errors.Is(err, membership.ErrTooManyLearners):
		return ErrChangePending
	case errors.Is(err, etcderrors.ErrLearnerNotReady):
		return ErrNotCaughtUp
	case errors.Is(err, etcderrors.ErrUnhealthy), errors.Is(err, etcderrors.ErrNotEnoughStartedMembers):
		// Not %w: ErrUnhealthy would be retried, but etcd requires several seconds of stable connections.
		return fmt.Errorf("%v (members must be connected for at least %v): %w",
			err, etcdserver.HealthInterval, ErrQuorumAtRisk)
	}
	return err
}

func (c change) check() error {
	if err := ValidateKey(c.name); err != nil {
		return err
	}
	if c.kind != addLearner && c.kind != moveMember {
		return nil
	}
	addr, err := parseAddr(c.address)
	if err == nil && addr.IP.IsUnspecified() {
		err = errors.New("peers cannot dial an unspecified address")
	}
	if err != nil {
		return fmt.Errorf("address %q: %w: %w", c.address, err, ErrInvalid)
	}
	return nil
}

// roster is one member's view of the membership.
type roster struct {
	peers  []Peer // sorted by name
	ids    map[string]types.ID
	leads  bool            // this member is the leader
	active map[uint64]bool // members that responded to the leader, by ID
}

// roster reads the membership, and reads it again if the leader finds a member inactive. If current is set, it uses a
// quorum read.
func (m *Member) roster(ctx context.Context, current bool) (roster, error) {
	r, err := m.readMembership(ctx, current, nil)
	unreachable := func(p Peer) bool { return p.Health != nil && !p.Health.Reachable }
	if err != nil || !slices.ContainsFunc(r.peers, unreachable) {
		return r, err
	}
	select {
	case <-time.After(recheckBeats * m.opts.Heartbeat):
	case <-ctx.Done():
		return roster{}, ctx.Err()
	case <-m.life.Done():
		return roster{}, ErrClosed
	}
	return m.readMembership(ctx, current, r.active)
}

// readMembership also counts the members in earlier as active.
func (m *Member) readMembership(ctx context.Context, current bool, earlier map[uint64]bool) (roster, error) {
	return call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (roster, error) {
		members, err := m.etcd.Server.MemberList(ctx, &pb.MemberListRequest{Linearizable: current})
		if err != nil {
			return roster{}, err
		}
		s := m.node.Status()
		r := roster{
			ids:    make(map[string]types.ID, len(members)),
			leads:  s.RaftState == raft.StateLeader,
			active: make(map[uint64]bool, len(members)),
		}
		for _, p := range members {
			id := uint64(p.ID)
			peer := Peer{
				Name:    p.Name,
				Address: addressOf(p),
				Learner: p.IsLearner,
				Started: isStarted(p),
				Leader:  s.Lead == id,
				Found:   m.found(p),
			}
			if pr, ok := s.Progress[id]; ok {
				r.active[id] = earlier[id] || pr.RecentActive
				peer.Health = healthOf(pr, s.Progress[s.ID].Match, r.active[id])
			}
			r.peers = append(r.peers, peer)
			r.ids[p.Name] = p.ID
		}
		lean.SortFunc(r.peers, func(a, b Peer) int { return cmp.Compare(a.Name, b.Name) })
		return r, nil
	})
}

func healthOf(pr tracker.Progress, newest uint64, active bool) *Health {
	h := Health{Reachable: active, Match: pr.Match, Behind: newest - min(newest, pr.Match)}
	h.CaughtUp = active && h.Behind <= caughtUpEntries && pr.State == tracker.StateReplicate
	return &h
}

func isStarted(p *membership.Member) bool { return !slices.Contains(p.ClientURLs, announced) }

// addressOf returns p's "IP:port". Every member has one address.
func addressOf(p *membership.Member) string {
	if len(p.PeerURLs) == 0 {
		return ""
	}
	u, err := url.Parse(p.PeerURLs[0])
	if err != nil {
		return p.PeerURLs[0]
	}
	return u.Host
}

const (
	// joinPause is the delay between attempts to fetch the membership.
	joinPause = 200 * time.Millisecond
	// staleAddressTimeout is how long peers may still report an outdated address for the joining member.
	staleAddressTimeout = 10 * time.Second
	// askTimeout limits one request to a peer.
	askTimeout = 2 * time.Second
	// maxAnswerBytes limits the size of a peer's response.
	maxAnswerBytes = 1 << 20
	// notDecided is the version that a newly created cluster reports.
	notDecided = "not_decided"
)

// cluster is a peer's response to a membership request.
type cluster struct {
	id      types.ID
	members []*membership.Member
}

// findCluster returns the addresses, by name, of all members of the cluster to join, or nil if there is nothing to
// join. It waits until all responding members agree, because etcd then queries an arbitrary member and fails if that
// one has not applied the latest change.
func (m *Member) findCluster(ctx context.Context) (map[string]string, error) {
	if len(m.opts.Join) == 0 || wal.Exist(walDir(m.opts.Dir)) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.opts.StartTimeout)
	defer cancel()
	asked := m.opts.Join
	refused := time.Time{}
	for {
		members, err := m.agree(ctx, asked)
		switch {
		case !errors.Is(err, ErrNotJoined):
			refused = time.Time{}
		case refused.IsZero():
			refused = time.Now()
		}
		if errors.Is(err, ErrDamaged) || !refused.IsZero() && time.Since(refused) > staleAddressTimeout {
			return nil, err
		}
		if err == nil {
			others := maps.Clone(members)
			delete(others, m.opts.Name)
			all := slices.Sorted(maps.Values(others))
			if slices.Equal(all, asked) {
				return members, nil
			}
			asked = all
			continue
		}
		if sleep(ctx, joinPause) != nil {
			return nil, fmt.Errorf("join the cluster at %v: %w", asked, err)
		}
	}
}

// agree fetches the membership from the given addresses. All responses must match and include this member.
func (m *Member) agree(ctx context.Context, addresses []string) (members map[string]string, err error) {
	urls := make([]string, 0, len(addresses))
	for _, addr := range addresses {
		urls = append(urls, m.opts.peerURL(addr))
	}
	answers, err := m.ask(ctx, urls)
	if len(answers) == 0 {
		return nil, err
	}
	for i, c := range answers {
		theirs, err := m.place(c)
		if err != nil {
			return nil, err
		}
		if i > 0 && !maps.Equal(theirs, members) {
			return nil, errors.New("members do not agree on the membership yet")
		}
		members = theirs
	}
	return members, m.decided(ctx, urls)
}

// decided returns an error until the members have agreed on a cluster version. Before that, etcd considers them
// incompatible.
func (m *Member) decided(ctx context.Context, urls []string) error {
	client, err := m.peerClient()
	if err != nil {
		return err
	}
	defer client.CloseIdleConnections()
	var v struct {
		Cluster string `json:"etcdcluster"`
	}
	for _, u := range urls {
		_, failed := getJSON(ctx, client, u+"/version", &v)
		if failed == nil && v.Cluster != notDecided {
			return nil
		}
		err = errors.Join(err, failed)
	}
	return errors.Join(errors.New("members have not agreed on a version yet"), err)
}

// place returns c's addresses by name, and an error unless c expects this member to join.
func (m *Member) place(c cluster) (map[string]string, error) {
	all := make(map[string]string, len(c.members))
	// The member was never added, or was removed before it started.
	err := fmt.Errorf("%s is not in the membership; add it as a learner first: %w", m.opts.Name, ErrRemoved)
	for _, p := range c.members {
		all[p.Name] = addressOf(p)
		switch {
		case p.Name != m.opts.Name:
		case isStarted(p):
			// With an empty directory, the member would have forgotten its votes and acknowledged entries.
			return nil, fmt.Errorf("join: %s was a member before, but its data is not in %s; "+
				"remove it from the cluster and add it again: %w", p.Name, m.opts.Dir, ErrDamaged)
		case all[p.Name] != m.opts.PeerAdvertise:
			err = fmt.Errorf("the cluster expects %s at %s, not %s: %w",
				p.Name, all[p.Name], m.opts.PeerAdvertise, ErrNotJoined)
		default:
			err = nil
		}
	}
	return all, err
}

// whyStopped returns the reason why etcd stopped on its own. etcd does so when a peer reports that it was removed, but
// also when a message reaches the wrong member because two members swapped addresses. Querying the peers distinguishes
// the two cases.
func (m *Member) whyStopped(ctx context.Context) error {
	self := m.etcd.Server.MemberID()
	if m.etcd.Server.IsIDRemoved(uint64(self)) {
		return ErrRemoved
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	mine := m.etcd.Server.Cluster()
	var urls []string
	for _, p := range m.others() {
		urls = append(urls, p.PeerURLs...)
		if at := m.found(p); at != "" {
			urls = append(urls, m.opts.peerURL(at))
		}
	}
	answers, err := m.ask(ctx, urls)
	for _, c := range answers {
		isSelf := func(p *membership.Member) bool { return p.ID == self }
		if c.id == mine.ID() && !slices.ContainsFunc(c.members, isSelf) {
			return ErrRemoved
		}
	}
	if err != nil {
		return fmt.Errorf("etcd stopped because a peer rejected it, but no peer confirms that it was removed; "+
			"restart it: %w", err)
	}
	return errors.New("etcd stopped because a peer rejected it, but it is still a member " +
		"(two members may have swapped addresses); restart it")
}

// ask fetches the membership from all urls concurrently. It returns the responses and the joined errors of the rest.
func (m *Member) ask(ctx context.Context, urls []string) ([]cluster, error) {
	client, err := m.peerClient()
	if err != nil {
		return nil, err
	}
	defer client.CloseIdleConnections()
	type answer struct {
		c   cluster
		err error
	}
	answers := make(chan answer, len(urls))
	for _, u := range urls {
		go func() {
			c, err := askMembers(ctx, client, u)
			answers <- answer{c: c, err: err}
		}()
	}
	var found []cluster
	var errs []error
	for range urls {
		if a := <-answers; a.err != nil {
			errs = append(errs, a.err)
		} else {
			found = append(found, a.c)
		}
	}
	return found, errors.Join(errs...)
}

// peerClient returns an HTTP client that verifies peers the same way as etcd.
func (m *Member) peerClient() (*http.Client, error) {
	t := &http.Transport{DisableKeepAlives: true}
	if !m.opts.PeerTLS.empty() {
		conf, err := m.opts.PeerTLS.info(zap.NewNop()).ClientConfig()
		if err != nil {
			return nil, fmt.Errorf("option PeerTLS: %w", err)
		}
		t.TLSClientConfig = conf
	}
	return &http.Client{Transport: t, Timeout: askTimeout}, nil
}

func askMembers(ctx context.Context, client *http.Client, peer string) (c cluster, err error) {
	header, err := getJSON(ctx, client, peer+"/members", &c.members)
	if err == nil {
		c.id, err = types.IDFromString(header.Get("X-Etcd-Cluster-ID"))
	}
	return c, err
}

func getJSON(ctx context.Context, client *http.Client, url string, into any) (http.Header, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", url, resp.Status)
	}
	if err := json.NewDecoder(http.MaxBytesReader(nil, resp.Body, maxAnswerBytes)).Decode(into); err != nil {
		return nil, fmt.Errorf("%s: %w", url, err)
	}
	return resp.Header, nil
}
