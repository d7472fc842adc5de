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

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

var (
	// ErrNotMember means that the data directory belongs to no cluster.
	ErrNotMember = errors.New("this machine belongs to no cluster")
	// ErrMember means that the data directory already belongs to a cluster.
	ErrMember = errors.New("this machine already belongs to a cluster")
	// ErrNewer means that a newer release wrote the data and this binary could corrupt it.
	ErrNewer = errors.New("written by a newer piccolo: install that release")
	// ErrDamaged means that node.json is invalid.
	ErrDamaged = errors.New("the file is damaged")
)

// The format versions of node.json. A master of a cluster with new keys has rekeyedVersion, so that a release of format
// 2 refuses to start on it: that release could neither back up the cluster nor keep out nodes with old keys.
const memberVersion, rekeyedVersion = 1, 2

// Membership is the content of node.json: the node's identity and cluster. It is written last, so a board that loses
// power during init or join belongs to no cluster.
type Membership struct {
	Version     int           `json:"version"`
	ID          string        `json:"id"`
	Name        string        `json:"name"`
	Role        topology.Role `json:"role"`
	ClusterID   string        `json:"cluster_id"`
	Cluster     string        `json:"cluster"`
	Fingerprint string        `json:"fingerprint"`
	// Address is the advertised address. Fixed is true if the user chose it; otherwise it follows the local address
	// from which masters are reached.
	Address string `json:"address"`
	Fixed   bool   `json:"address_fixed"`
	// Interface is the interface that had Address when the node last started or moved, if known.
	Interface string `json:"interface,omitempty"`
	// Left and LeftInterface are this master's address and interface before a forced switch of interface or address
	// family. It switches back when they reappear.
	Left          string `json:"address_left,omitempty"`
	LeftInterface string `json:"interface_left,omitempty"`
	// The ports that the node was created with.
	APIPort      int `json:"api_port"`
	GossipPort   int `json:"gossip_port"`
	EtcdPeerPort int `json:"etcd_peer_port,omitempty"`
	// Link is the requested link profile. Empty means auto.
	Link string `json:"link,omitempty"`
	// Masters are the host:port addresses of the masters known when the file was written.
	Masters []string `json:"masters"`
	// Peers are the etcd IP:port addresses of the masters that this master joined. It is empty on the master that
	// created the cluster.
	Peers []string `json:"peers,omitempty"`
	// Epoch is the newest epoch known to this node; the zero value is the first epoch. On a master, StoreEpoch is the
	// epoch number of its store. If StoreEpoch is lower, the store must not be used.
	Epoch      workload.Epoch `json:"epoch,omitzero"`
	StoreEpoch uint64         `json:"store_epoch,omitempty"`
	Pending
}

// Rekeyed reports whether the cluster's CA is no longer the one from which its ID was derived.
func (m Membership) Rekeyed() bool {
	return m.Fingerprint != "" && m.ClusterID != clusterbackup.ClusterIDOf(m.Fingerprint)
}

// Pending records a master's unfinished store operations. Each is saved before it runs and is idempotent, so an
// interrupted one is repeated at the next start.
type Pending struct {
	// Begin is set while this master rebuilds its store from a copy of the data, which starts a new epoch.
	Begin *Begin `json:"begin,omitempty"`
	// Damage is the reason the store's files are unusable. The data must then be recovered from another source.
	Damage string `json:"damage,omitempty"`
	// Joining is true if the store is unusable because this master joined it but has not replicated the data yet. Older
	// local copies are not the cluster's data.
	Joining bool `json:"waiting,omitempty"`
	// Notice describes what happened to the store and is reported once the master serves again. Loss is true if files
	// were damaged.
	Notice string `json:"tidings,omitempty"`
	Loss   bool   `json:"loss,omitempty"`
	// Audit is recorded once the master serves again.
	Audit *auth.AuditEntry `json:"audit,omitempty"`
}

// Begin is a request to rebuild this master's store from local data.
type Begin struct {
	// Reason is a human-readable reason, stored with the epoch.
	Reason string `json:"reason"`
	// Process is the [Dir.Process] that wrote the request. For a later process the request may be stale, because the
	// cluster may have moved on.
	Process string `json:"process,omitempty"`
	// After is the newest epoch that other nodes are known to follow, if newer than this master's.
	After workload.Epoch `json:"after,omitzero"`
	// Audit identifies the requesting user. It is nil for an automatic rebuild.
	Audit *auth.AuditEntry `json:"audit,omitempty"`
	// From is the revision of the copy, and Lost describes what the copy lacks. Both are saved before the new store is
	// installed, because after a power failure the new store becomes the copy.
	From int64  `json:"from,omitempty"`
	Lost string `json:"lost,omitempty"`
}

// ReadMembership reads node.json from dir without taking the lock. It returns ErrNotMember if the file does not exist.
func ReadMembership(dir string) (Membership, error) {
	var m Membership
	path := filepath.Join(dir, MemberFile)
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return m, fmt.Errorf("read %s: %w: run `piccolo init` to create one or `piccolo join` to join one",
			path, ErrNotMember)
	case err != nil:
		return m, fmt.Errorf("read %s: %w", path, err)
	}
	var stamp struct{ Version int }
	if err := json.Unmarshal(b, &stamp); err == nil && stamp.Version > rekeyedVersion {
		return m, fmt.Errorf("read %s: %w", path, ErrNewer)
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("read %s: %w: %w; %s", path, ErrDamaged, err, unreadable(dir))
	}
	if m.Version < memberVersion || m.ID == "" || !m.Role.Valid() {
		return m, fmt.Errorf("read %s: %w; %s", path, ErrDamaged, unreadable(dir))
	}
	return m, nil
}

// unreadable returns advice for a damaged node.json. On a master, a reset would also delete the cluster's data.
func unreadable(dir string) string {
	if _, err := os.Lstat(filepath.Join(dir, pki.CAKeyFile)); err != nil {
		return "run `piccolo reset` to clear this node, then join it again"
	}
	return "this node was a master and holds the cluster's data: restore the file from a copy of the SD card. " +
		"If other masters are running, run `piccolo reset` to clear this node, then join it again. " +
		"If it was the only master, `piccolo reset` would destroy the cluster: " +
		"keep a copy of " + dir + " elsewhere, reset the node, " +
		"and run `piccolo backup restore` with the newest backup (/usr/local/share/piccolo/docs/recovery.md)"
}

// Membership returns the content of node.json, including an epoch that RaiseEpoch could not save. It returns
// ErrNotMember if the file does not exist.
func (d *Dir) Membership() (Membership, error) {
	d.changing.Lock()
	defer d.changing.Unlock()
	m, err := ReadMembership(d.path)
	d.applyNewestEpoch(&m)
	return m, err
}

// applyNewestEpoch applies the epoch passed to RaiseEpoch to m. The caller must hold d.changing.
func (d *Dir) applyNewestEpoch(m *Membership) {
	if d.newestEpoch.Newer(m.Epoch) {
		m.Epoch = d.newestEpoch
	}
}

// RaiseEpoch records e unless a newer epoch is known. If saving fails, e still applies while the directory is held and
// is saved with the next change to node.json.
func (d *Dir) RaiseEpoch(e workload.Epoch) error {
	d.changing.Lock()
	if e.Newer(d.newestEpoch) {
		d.newestEpoch = e
	}
	d.changing.Unlock()
	_, err := d.Change(func(*Membership) {})
	return err
}

// Keep writes m to node.json.
func (d *Dir) Keep(m Membership) error {
	m.Version = memberVersion
	if m.Role == topology.RoleMaster && m.Rekeyed() {
		m.Version = rekeyedVersion
	}
	return d.WriteJSON(MemberFile, m)
}

// Change edits node.json and returns the result. It skips the write if nothing changed.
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
	d.applyNewestEpoch(&m)
	edit(&m)
	after, err := json.Marshal(m)
	if err != nil || bytes.Equal(before, after) {
		return m, err
	}
	return m, d.Keep(m)
}

// BeginEpoch starts an epoch newer than both m.Epoch and copied. Call it after installing a store rebuilt from a copy,
// then save m. The epoch is recorded in the store once the node leads. The revisions between from and to are lost.
func (m *Membership) BeginEpoch(copied workload.Epoch, from, to int64, reason string, now time.Time) {
	last := m.Epoch
	if copied.Newer(last) {
		last = copied
	}
	m.Follow(last.Next(m.ID, reason, now, from, to))
}

// Follow sets the epoch of the node and, on a master, of its store.
func (m *Membership) Follow(e workload.Epoch) {
	m.Epoch = e
	m.StoreEpoch = 0
	if m.Role == topology.RoleMaster {
		m.StoreEpoch = e.Known().Number
	}
}
