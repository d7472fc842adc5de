package master

import (
	"net"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/topology"
)

// The store's membership follows the record of a master, at
// the port that it has, and says so once.
func TestMembershipFollowsAMovedMaster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	at := func(ip string) {
		t.Helper()
		eventually(t, "the store's member", func() string {
			peers, err := c.store.Peers(t.Context())
			if err != nil {
				return err.Error()
			}
			host, port, err := net.SplitHostPort(peers[0].Address)
			if err != nil || host != ip || port == "0" {
				return "it is at " + peers[0].Address
			}
			return ""
		})
	}
	at("10.0.0.1") // where its record was made
	c.change(c.self, func(n *topology.Node) { n.IP = "10.0.0.9" })
	at("10.0.0.9")
	c.waitForEvent("MasterMoved main address changed to 10.0.0.9:7443 (was 10.0.0.1)")
	c.watchers.mu.Lock()
	defer c.watchers.mu.Unlock()
	if all := strings.Join(c.watchers.lines, "\n"); strings.Count(all, "10.0.0.9") != 1 {
		t.Errorf("said more than once:\n%s", all)
	}
}

// Every master publishes what has happened to the cluster, not only the one that
// leads.
func TestEveryMasterPublishesEvents(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	o, heard := c.options(nil), &watchers{last: map[string]any{}}
	o.Publisher = heard
	other := must[*Master](t)(New(o)) // it never leads
	old := topology.Node{ID: "n-1", Name: "main", Role: topology.RoleMaster, Seat: topology.SeatVoter, IP: "10.0.0.1", APIPort: 7443}
	now := old
	now.IP = "10.0.0.9"
	other.nodeChanged(old.ID, &old, &now)
	other.nodeChanged(old.ID, &now, &now)
	other.keyringChanged(keyringKey, &meshKeyring{Step: keyringAnnounced}, &meshKeyring{})
	other.keyringChanged(keyringKey, &meshKeyring{}, &meshKeyring{Due: true})
	if all := strings.Join(heard.lines, "\n"); len(heard.lines) != 2 || !heard.heard("MasterMoved main address changed to 10.0.0.9:7443 (was 10.0.0.1)") || !heard.heard("KeysReplaced") {
		t.Errorf("want only MasterMoved and KeysReplaced, got:\n%s", all)
	}
}

// TestMastersExchangeAddresses: one has the address of another, which is off and
// says later where it is.
func TestMastersExchangeAddresses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	other := c.join("other")
	change := func(id string, role topology.Role, ip string) {
		t.Helper()
		c.change(id, func(n *topology.Node) { n.Role, n.IP = role, ip })
	}
	at := func(self, others string) {
		t.Helper()
		eventually(t, "the store's members", func() string {
			peers, err := c.store.Peers(t.Context())
			if err != nil {
				return err.Error()
			}
			for _, p := range peers {
				want := map[string]string{c.self: self, other.id: others}[p.Name]
				if host, _, err := net.SplitHostPort(p.Address); err != nil || host != want && (want != "" || !p.Displaced()) {
					return p.Name + " is at " + p.Address
				}
			}
			return ""
		})
	}
	change(c.self, topology.RoleMaster, "127.10.0.1")
	change(other.id, topology.RoleMaster, "127.10.0.2")
	peers, err := c.store.Peers(t.Context())
	runtest.OK(t, err)
	_, port, err := net.SplitHostPort(peers[0].Address)
	runtest.OK(t, err)
	c.addLearner(other.id, net.JoinHostPort("127.10.0.2", port))
	at("127.10.0.1", "127.10.0.2")
	change(c.self, topology.RoleMaster, "127.10.0.2")
	at("127.10.0.2", "")
	change(other.id, topology.RoleMaster, "127.10.0.1")
	at("127.10.0.2", "127.10.0.1")
}
