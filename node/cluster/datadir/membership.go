package datadir

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

var (
	// ErrNotMember: the data directory belongs to no cluster.
	ErrNotMember = errors.New("this machine belongs to no cluster")
	// ErrMember: the data directory belongs to a cluster already.
	ErrMember = errors.New("this machine belongs to a cluster already")
	// ErrNewer: this program would harm what a later one has written.
	ErrNewer = errors.New("written by a newer piccolo: install that release")
	// ErrDamaged: node.json is no such file any more.
	ErrDamaged = errors.New("the file is damaged")
)

// memberStamp is the version of node.json.
const memberStamp = 1

// Membership is what node.json holds: who this node is and whose. It is
// written last, so that a board that lost power in the middle of init or join
// belongs to nothing.
type Membership struct {
	Version     int           `json:"version"`
	ID          string        `json:"id"`
	Name        string        `json:"name"`
	Role        topology.Role `json:"role"`
	ClusterID   string        `json:"cluster_id"`
	Cluster     string        `json:"cluster"`
	Fingerprint string        `json:"fingerprint"`
	// Address is the one that others use. Fixed says that a person chose it;
	// otherwise it follows the address from which masters are reached.
	Address string `json:"address"`
	Fixed   bool   `json:"address_fixed"`
	// Interface had Address when the node started or moved, if that is known.
	Interface string `json:"interface,omitempty"`
	// Left is the address that this master had before it had to take one of another
	// interface or family, and LeftInterface had it: it returns there.
	Left          string `json:"address_left,omitempty"`
	LeftInterface string `json:"interface_left,omitempty"`
	// Ports that the node was made with.
	APIPort      int `json:"api_port"`
	GossipPort   int `json:"gossip_port"`
	EtcdPeerPort int `json:"etcd_peer_port,omitempty"`
	// Link is the profile of the node's link that was asked for; empty is auto.
	Link string `json:"link,omitempty"`
	// Masters that were known at the time, host:port.
	Masters []string `json:"masters"`
	// Peers are the etcd addresses, IP:port, of the masters that a new master
	// joined; empty on the one that made the cluster.
	Peers []string `json:"peers,omitempty"`
	// Epoch of the cluster's history, the newest that this node has heard of;
	// zero is the first. On a master StoreEpoch is the number of the one that
	// its store is of: if that is lower, the store must not be used any more.
	Epoch      workload.Epoch `json:"epoch,omitzero"`
	StoreEpoch uint64         `json:"store_epoch,omitempty"`
	Pending
}

// Pending is what a master has still to do about its store; the zero value is nothing. It is written down before it is
// done, and can be done twice: what the power interrupts is done again at the next start.
type Pending struct {
	// Begin is set while this master makes a new store from a copy of the data:
	// an epoch begins with it.
	Begin *Begin `json:"begin,omitempty"`
	// Damage says why the store's files cannot be used: another way to the data is to be found.
	Damage string `json:"damage,omitempty"`
	// Joining: the store's files cannot be used because this master has not followed yet
	// since it took its seat. What older copies it may have are not the cluster's.
	Joining bool `json:"waiting,omitempty"`
	// Notice is what happened to this master's store, to be told when it serves
	// again; Loss says that files were damaged.
	Notice string `json:"tidings,omitempty"`
	Loss   bool   `json:"loss,omitempty"`
	// Audit is to be kept when this master serves again.
	Audit *auth.AuditEntry `json:"audit,omitempty"`
}

// Begin is an order to this master to make a new store from what it has.
type Begin struct {
	// Reason in words, for the record of the epoch.
	Reason string `json:"reason"`
	// Process that wrote the order. One that it was not obeyed by may find a
	// cluster that has gone on.
	Process string `json:"process,omitempty"`
	// After is the newest epoch that others are known to follow, if that is newer than
	// this master's.
	After workload.Epoch `json:"after,omitzero"`
	// Audit is who has asked for it, nil where nobody has.
	Audit *auth.AuditEntry `json:"audit,omitempty"`
	// From is the revision of the copy, and Lost what it lacks in words. They are
	// written before the new store takes its place: after a power cut that is the copy.
	From int64  `json:"from,omitempty"`
	Lost string `json:"lost,omitempty"`
}

// ReadMembership reads node.json in a data directory, whoever holds that;
// ErrNotMember where there is none.
func ReadMembership(dir string) (Membership, error) {
	var m Membership
	path := filepath.Join(dir, MemberFile)
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return m, fmt.Errorf("read %s: %w: `piccolo init` makes one, `piccolo join` enters one", path, ErrNotMember)
	case err != nil:
		return m, fmt.Errorf("read %s: %w", path, err)
	}
	var stamp struct{ Version int }
	if err := json.Unmarshal(b, &stamp); err == nil && stamp.Version > memberStamp {
		return m, fmt.Errorf("read %s: %w", path, ErrNewer)
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("read %s: %w: %w; %s", path, ErrDamaged, err, unreadable(dir))
	}
	if m.Version != memberStamp || m.ID == "" || !m.Role.Valid() {
		return m, fmt.Errorf("read %s: %w; %s", path, ErrDamaged, unreadable(dir))
	}
	return m, nil
}

// unreadable is what to do about a node.json that cannot be read: on a master the
// cluster's data lie beside it.
func unreadable(dir string) string {
	if _, err := os.Lstat(filepath.Join(dir, pki.CAKeyFile)); err != nil {
		return "`piccolo reset` clears this node, then join it again"
	}
	return "this node was a master and the cluster's data lie here: bring that file back from a copy of the card. " +
		"If other masters go on, `piccolo reset` clears this node, then join it again. If it was the only master, `piccolo reset` would end the cluster: " +
		"keep a copy of " + dir + " elsewhere, reset, and `piccolo backup restore` the newest backup (/usr/local/share/piccolo/docs/recovery.md)"
}

// Membership reads node.json, and adds what Hear could not write; ErrNotMember where
// there is none.
func (d *Dir) Membership() (Membership, error) {
	d.changing.Lock()
	defer d.changing.Unlock()
	m, err := ReadMembership(d.path)
	d.recall(&m)
	return m, err
}

// recall adds what Hear was told to what node.json says. The caller holds changing.
func (d *Dir) recall(m *Membership) {
	if d.heard.Newer(m.Epoch) {
		m.Epoch = d.heard
	}
}

// Hear notes that an epoch has begun, unless the node has heard of a newer one. An error
// says that it is not on the disk: it counts anyway as long as the directory is
// held, and goes there with the next change of node.json.
func (d *Dir) Hear(e workload.Epoch) error {
	d.changing.Lock()
	if e.Newer(d.heard) {
		d.heard = e
	}
	d.changing.Unlock()
	_, err := d.Change(func(*Membership) {})
	return err
}

// Keep writes node.json, and with it the node's membership.
func (d *Dir) Keep(m Membership) error {
	m.Version = memberStamp
	return d.WriteJSON(MemberFile, m)
}

// Change edits node.json, and returns what is in it then. An edit that changes
// nothing writes nothing.
func (d *Dir) Change(edit func(*Membership)) (Membership, error) {
	d.changing.Lock()
	defer d.changing.Unlock()
	m, err := ReadMembership(d.path)
	if err != nil {
		return m, err
	}
	before, err := json.Marshal(m)
	if err != nil {
		return m, err
	}
	d.recall(&m)
	edit(&m)
	after, err := json.Marshal(m)
	if err != nil || bytes.Equal(before, after) {
		return m, err
	}
	return m, d.Keep(m)
}

// BeginEpoch makes m's node the one that begins the epoch after everything that
// it or the copied data have heard of. Whoever makes a new store from a copy of
// the data calls it when the store is in its place, and keeps m; the record in
// the store follows when the node leads. The new store has lost every revision
// between from and to.
func (m *Membership) BeginEpoch(copied workload.Epoch, from, to int64, reason string, now time.Time) {
	last := m.Epoch
	if copied.Newer(last) {
		last = copied
	}
	m.Follow(last.Next(m.ID, reason, now, from, to))
}

// Follow notes that this node belongs to the epoch, and its store with it.
func (m *Membership) Follow(e workload.Epoch) {
	m.Epoch = e
	m.StoreEpoch = 0
	if m.Role == topology.RoleMaster {
		m.StoreEpoch = e.Known().Number
	}
}
