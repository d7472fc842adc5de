package store

import "go.etcd.io/etcd/api/v3/version"

// EtcdVersion returns the major.minor version of the embedded etcd. An older version may be unable to read data written
// by a newer one.
func EtcdVersion() string { return version.Cluster(version.Version) }
