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
)

const (
	// announced stands in the place of an added member's client addresses, which
	// nobody uses, until the member has started and says that it has none. etcd
	// itself leaves such a member without a name.
	announced = "piccolo:announced"
	// caughtUpEntries: a learner that lacks no more entries than this follows closely.
	caughtUpEntries = catchUpEntries / 2
	// secondLook: a member that was silent for raft is looked at again after so
	// many heartbeats, because raft forgets who has answered at every election timeout.
	secondLook = 2
)

// Peer is one member of the cluster, this one included.
type Peer struct {
	Name    string
	Address string // "IP:port" where the others reach it
	Learner bool   // it follows and answers reads, and has no vote
	Started bool   // it has run, and had caught up then, since it was added
	Leader  bool
	// Found is the address at which it has proven to this member that it is there
	// (Find), if that is not Address.
	Found string
	// Health is nil unless this member leads: only the leader hears from all.
	Health *Health
}

// Health is what the leader knows of a peer.
type Health struct {
	// Reachable: it has answered within the last election timeout or two.
	Reachable bool
	// CaughtUp: reachable, and it lacks nothing but what is on its way.
	CaughtUp bool
	// Match is the newest entry of raft's log that is known to be on its disk;
	// Behind is how many it lacks.
	Match, Behind uint64
}

func (p Peer) reachable() bool { return p.Health != nil && p.Health.Reachable }
func (p Peer) ready() bool     { return p.Health != nil && p.Health.CaughtUp }

// Peers lists the members by name, as this member knows them: it needs no
// quorum, and one that is cut off may be behind. On the leader it may take a few
// heartbeats, while it listens for those who were silent.
func (m *Member) Peers(ctx context.Context) ([]Peer, error) {
	r, err := m.roster(ctx, false)
	if err != nil {
		return nil, fmt.Errorf("list the store's members: %w", err)
	}
	return r.peers, nil
}

// AddLearner makes room for a new member: an empty directory that is started
// with this name and address, and told to join. It does nothing if the member is
// there already. This and the other changes must be asked of the leader
// (ErrNotLeader), one at a time (ErrChangePending), and are refused if they would
// endanger the quorum (ErrQuorumAtRisk); ErrConflict if the name has another
// address, or the address another name.
func (m *Member) AddLearner(ctx context.Context, name, address string) error {
	return m.change(ctx, change{kind: addLearner, name: name, address: address})
}

// Promote gives a learner a vote. It does nothing if it has one. ErrNotCaughtUp:
// it is too early; ErrNotFound.
func (m *Member) Promote(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: promoteMember, name: name})
}

// Remove takes a member out of the cluster for good; its Run, if it is running,
// ends with ErrRemoved. It does nothing if there is none of this name. A leader
// that is to remove itself hands its leadership on first, and returns ErrNotLeader.
func (m *Member) Remove(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: removeMember, name: name})
}

// Move tells all members a member's new address. It does nothing if that is
// known. ErrNotFound, ErrConflict.
func (m *Member) Move(ctx context.Context, name, address string) error {
	return m.change(ctx, change{kind: moveMember, name: name, address: address})
}

// Displace takes a member's address from it, which another member has got: until it
// is moved again, the membership names one for it at which nobody can be. Those
// that reach it go on doing so. It does nothing if that is so already. ErrNotFound.
func (m *Member) Displace(ctx context.Context, name string) error {
	return m.change(ctx, change{kind: displaceMember, name: name})
}

// change does one change, if no other is under way.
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

// commitNoop returns when a majority knows of the change that was just made. A member
// obeys a change when it hears that it was decided, which is after the decision:
// if the leader died in between, the others would wait for votes that the change
// has made needless, for ever if those are of members that are gone. Whatever is
// decided later carries that word along, so something is that changes nothing.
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
		return fmt.Errorf("%s leads: ask that: %w", l.Name, ErrNotLeader)
	}
	return fmt.Errorf("nobody is known to lead: try again: %w", ErrNotLeader)
}

// handOver makes the healthiest other voter the leader: one that removes itself
// would leave the others without a leader for an election. raft gives up after an
// election timeout, and is asked again then.
func (m *Member) handOver(ctx context.Context, r roster) error {
	var heir Peer
	for _, p := range r.peers {
		if !p.Learner && !p.Leader && p.reachable() && (heir.Health == nil || p.Health.Match > heir.Health.Match) {
			heir = p
		}
	}
	ctx, cancel := context.WithTimeout(ctx, m.opts.RequestTimeout)
	defer cancel()
	again := time.NewTicker(electionTicks * m.opts.Heartbeat)
	defer again.Stop()
	for {
		v, changed := m.leads.get()
		if !v.Self {
			return fmt.Errorf("the leadership was handed to %s: ask that: %w", heir.Name, ErrNotLeader)
		}
		m.node.TransferLeadership(ctx, v.id, uint64(r.ids[heir.Name]))
		select {
		case <-changed:
		case <-again.C:
		case <-ctx.Done():
			return fmt.Errorf("hand the leadership to %s: %w", heir.Name, ErrNoQuorum)
		case <-m.life.Done():
			return ErrClosed
		}
	}
}

// propose asks etcd for the change. It is called again when an answer was lost,
// and finds out then whether the change was made.
func (m *Member) propose(ctx context.Context, c change, id types.ID) error {
	server := m.etcd.Server
	if m.node.Status().RaftState != raft.StateLeader {
		return m.notLeader()
	}
	var err error
	switch c.kind {
	case addLearner:
		if slices.ContainsFunc(server.Cluster().Members(), func(p *membership.Member) bool { return p.Name == c.name }) {
			return nil
		}
		_, err = server.AddMember(ctx, membership.Member{
			ID:             types.ID(randomID()), // a removed member's is refused for ever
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

// explain turns etcd's refusals into ours.
func (c change) explain(err error) error {
	switch {
	case errors.Is(err, membership.ErrMemberNotLearner) && c.kind == promoteMember,
		(errors.Is(err, membership.ErrIDNotFound) || errors.Is(err, membership.ErrIDRemoved)) && c.kind == removeMember:
		return nil // an earlier try has done it
	case errors.Is(err, membership.ErrIDNotFound), errors.Is(err, membership.ErrIDRemoved):
		return ErrNotFound
	case errors.Is(err, membership.ErrPeerURLexists):
		return fmt.Errorf("%s is the address of another: %w", c.address, ErrConflict)
	case errors.Is(err, membership.ErrTooManyLearners):
		return ErrChangePending
	case errors.Is(err, etcderrors.ErrLearnerNotReady):
		return ErrNotCaughtUp
	case errors.Is(err, etcderrors.ErrUnhealthy), errors.Is(err, etcderrors.ErrNotEnoughStartedMembers):
		// Not %w: ErrUnhealthy would be tried again, and etcd wants seconds of quiet.
		return fmt.Errorf("%v (for %v at least): %w", err, etcdserver.HealthInterval, ErrQuorumAtRisk)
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
		err = errors.New("others cannot dial an unspecified address")
	}
	if err != nil {
		return fmt.Errorf("address %q: %w: %w", c.address, err, ErrInvalid)
	}
	return nil
}

// roster is what one member knows of all.
type roster struct {
	peers  []Peer // by name
	ids    map[string]types.ID
	leads  bool            // this member
	active map[uint64]bool // has answered the leader
}

// roster looks at the members, twice if the leader finds one silent. current:
// with a majority's word that no change has been missed.
func (m *Member) roster(ctx context.Context, current bool) (roster, error) {
	r, err := m.readMembership(ctx, current, nil)
	if err != nil || !slices.ContainsFunc(r.peers, func(p Peer) bool { return p.Health != nil && !p.Health.Reachable }) {
		return r, err
	}
	pause := time.NewTimer(secondLook * m.opts.Heartbeat)
	defer pause.Stop()
	select {
	case <-pause.C:
	case <-ctx.Done():
		return roster{}, ctx.Err()
	case <-m.life.Done():
		return roster{}, ErrClosed
	}
	return m.readMembership(ctx, current, r.active)
}

// readMembership also takes for active who was so at an earlier look.
func (m *Member) readMembership(ctx context.Context, current bool, earlier map[uint64]bool) (roster, error) {
	return call(ctx, m, func(ctx context.Context, _ *clientv3.Client) (roster, error) {
		members, err := m.etcd.Server.MemberList(ctx, &pb.MemberListRequest{Linearizable: current})
		if err != nil {
			return roster{}, err
		}
		s := m.node.Status()
		r := roster{ids: make(map[string]types.ID, len(members)), leads: s.RaftState == raft.StateLeader, active: make(map[uint64]bool, len(members))}
		for _, p := range members {
			id := uint64(p.ID)
			peer := Peer{Name: p.Name, Address: addressOf(p), Learner: p.IsLearner, Started: isStarted(p), Leader: s.Lead == id, Found: m.found(p)}
			if pr, ok := s.Progress[id]; ok {
				r.active[id] = earlier[id] || pr.RecentActive
				peer.Health = healthOf(pr, s.Progress[s.ID].Match, r.active[id])
			}
			r.peers, r.ids[p.Name] = append(r.peers, peer), p.ID
		}
		slices.SortFunc(r.peers, func(a, b Peer) int { return cmp.Compare(a.Name, b.Name) })
		return r, nil
	})
}

func healthOf(pr tracker.Progress, newest uint64, active bool) *Health {
	h := Health{Reachable: active, Match: pr.Match, Behind: newest - min(newest, pr.Match)}
	h.CaughtUp = active && h.Behind <= caughtUpEntries && pr.State == tracker.StateReplicate
	return &h
}

func isStarted(p *membership.Member) bool { return !slices.Contains(p.ClientURLs, announced) }

// addressOf is "IP:port"; every member has one address.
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
	// joinPause lies between two rounds of asking for the members.
	joinPause = 200 * time.Millisecond
	// hearsayTime is how long a member may not have heard yet that this one has been
	// added at another address.
	hearsayTime = 10 * time.Second
	// askTimeout bounds one question to one peer.
	askTimeout = 2 * time.Second
	// maxAnswerBytes bounds the answer.
	maxAnswerBytes = 1 << 20
	// notDecided is the version of a cluster that has just been made.
	notDecided = "not_decided"
)

// cluster is what a peer answers when it is asked for the members.
type cluster struct {
	id      types.ID
	members []*membership.Member
}

// findCluster returns all members of the cluster that this one is to join, by
// name, or nil if it has been part of one before. etcd asks any one of them again,
// and gives up if that has not heard yet of what the leader has just decided: so
// all that answer must agree.
func (m *Member) findCluster(ctx context.Context) (map[string]string, error) {
	if len(m.opts.Join) == 0 || wal.Exist(walDir(m.opts.Dir)) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, m.opts.StartTimeout)
	defer cancel()
	asked, refused := m.opts.Join, time.Time{}
	for {
		members, err := m.agree(ctx, asked)
		switch {
		case !errors.Is(err, ErrNotJoined):
			refused = time.Time{}
		case refused.IsZero():
			refused = time.Now()
		}
		if errors.Is(err, ErrDamaged) || !refused.IsZero() && time.Since(refused) > hearsayTime {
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
			return nil, fmt.Errorf("join the cluster of %v: %w", asked, err)
		}
	}
}

// agree asks the members at these addresses. Those that answer must name the same
// members, with room for this one.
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
			return nil, errors.New("its members do not agree yet who they are")
		}
		members = theirs
	}
	return members, m.decided(ctx, urls)
}

// decided refuses members that are so new that they have not agreed on a version
// of their data yet: etcd takes them for incompatible.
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
		var failed error
		if _, failed = getJSON(ctx, client, u+"/version", &v); failed == nil && v.Cluster != notDecided {
			return nil
		}
		err = errors.Join(err, failed)
	}
	return errors.Join(errors.New("its members have not agreed on a version yet"), err)
}

// place is the membership in which there is room for this member.
func (m *Member) place(c cluster) (map[string]string, error) {
	all := make(map[string]string, len(c.members))
	// It was never added, or was removed before it started.
	err := fmt.Errorf("it has no room for %s: add that as a learner first: %w", m.opts.Name, ErrRemoved)
	for _, p := range c.members {
		all[p.Name] = addressOf(p)
		switch {
		case p.Name != m.opts.Name:
		case isStarted(p):
			// It would not know what it has voted for and acknowledged.
			return nil, fmt.Errorf("join: %s has been a member before, and what it knew is not in %s: "+
				"remove it from the cluster and add it again: %w", p.Name, m.opts.Dir, ErrDamaged)
		case all[p.Name] != m.opts.PeerAdvertise:
			err = fmt.Errorf("it expects %s at %s, not %s: %w", p.Name, all[p.Name], m.opts.PeerAdvertise, ErrNotJoined)
		default:
			err = nil
		}
	}
	return all, err
}

// whyStopped is the reason why etcd has stopped by itself. It does so only when
// it is told that it was removed; but it also takes a message that has reached a
// wrong member, because two have swapped their addresses, for such news. The
// others know.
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
		if c.id == mine.ID() && !slices.ContainsFunc(c.members, func(p *membership.Member) bool { return p.ID == self }) {
			return ErrRemoved
		}
	}
	if err != nil {
		return fmt.Errorf("etcd has stopped because a peer has refused it, and no other confirms that it was removed: start it again: %w", err)
	}
	return errors.New("etcd has stopped because a peer has refused it, but it is a member still: have two members swapped addresses? Start it again")
}

// ask asks all at once for the members, and returns the answers and why others
// gave none.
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
			answers <- answer{c, err}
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

// peerClient verifies whom it asks as etcd does.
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
