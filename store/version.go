package store

import "go.etcd.io/etcd/api/v3/version"

// EtcdVersion is that of this program, as major.minor. An older one may not read what a newer one has written.
func EtcdVersion() string { return version.Cluster(version.Version) }
