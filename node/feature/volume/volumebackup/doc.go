// Package volumebackup copies app data and the cluster's own backup to targets, and restores them.
//
// Everything runs on the leader, so subs never get a target's credentials. The node with the data sends one state of a
// service's volumes as tar streams, and the leader uploads what the target lacks of them: see package packs. Only a
// directory target is written by another node.
//
// A target has one directory for each cluster, named after its ID:
//
//	about/README.txt                                             marks the target as present
//	cluster/00000007-20261226T200000Z.piccolo                    the output of `piccolo backup save`
//	volumes/APP/VOLUME/00000042-20261226T200000Z.tar.zst.age     an index, or up to release 1.0 a whole archive
//	images/00000003-20261226T200000Z.tar.zst.age                 an index of the pushed images
//	packs/volumes/APP/VOLUME/, packs/images/                     the content that the indexes refer to
//	disks/APP/DISK/                                              a protected volume's objects: see package history
//	state/volumes/APP/VOLUME/, state/disks/APP/DISK/             the retention, and a mark during an upload: see Series
//
// Except for the packs, each object has a signed Manifest with the suffix .json, which is written last. The number orders the backups; the
// time is only a label, because clocks jump.
//
// Backups are found by a volume's name, among the archives and on all disks of its app, and grouped into a Span for
// each volume that has had that name. The identity of a plain volume is the time at which its directory was created,
// which transfers pass on. That of a protected one is its directory on its disk.
//
// The targets are the only stored records. A new leader learns from each target what is due, and then keeps the
// schedule in memory on the monotonic clock.
package volumebackup
