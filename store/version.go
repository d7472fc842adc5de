package store

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// EtcdVersion returns the major.minor version of the embedded etcd. An older version may be unable to read data written
// by a newer one.
func EtcdVersion() string { return version.Cluster(version.Version) }

// inspectVersion refuses a directory that a newer etcd has converted, as it does once all members run it. This happens
// when the upgrade of the last master is rolled back.
//
// For the only voter, the error is ErrDamaged, so that it rebuilds its store. Replace copies the records and not the
// version, and checks each record. Any other member must not give up its data: its peers run the newer etcd, and would
// not admit it again.
func inspectVersion(dir string, db dbState, log *logState) error {
	versions := db.versions
	if log.last().index > db.applied {
		entries, _ := unapplied(dir, db) // examine has checked the log
		versions = slices.Concat(versions, clusterVersions(entries))
	}
	at := slices.IndexFunc(versions, newerThanOwn)
	if at < 0 {
		return nil
	}
	problem := fmt.Sprintf("etcd %s has converted the store, and this release has etcd %s", versions[at], EtcdVersion())
	if db.alone(log.node) {
		return fmt.Errorf("%s: %w", problem, ErrDamaged)
	}
	return fmt.Errorf("%s; install the release that the other masters run", problem)
}

// clusterVersions returns the etcd versions to which entries raise the cluster.
func clusterVersions(entries []*raftpb.Entry) (versions []string) {
	for _, e := range entries {
		var r etcdserverpb.InternalRaftRequest
		if e.GetType() == raftpb.EntryNormal && proto.Unmarshal(e.GetData(), &r) == nil && r.ClusterVersionSet != nil {
			versions = append(versions, r.ClusterVersionSet.GetVer())
		}
	}
	return versions
}

// newerThanOwn reports whether v has a higher major or minor version than the embedded etcd.
func newerThanOwn(v string) bool {
	parse := func(v string) []int {
		var major, minor int
		_, _ = fmt.Sscanf(v, "%d.%d", &major, &minor) // an empty version is 0.0
		return []int{major, minor}
	}
	return slices.Compare(parse(v), parse(version.Version)) > 0
}
