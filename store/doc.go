// Package store holds the masters' replicated state. It is the only package that uses etcd and bbolt; callers see
// records of their own Go types.
//
// A [Member] runs one etcd member in this process. It has a peer port with mutual TLS and no client port. A
// [Collection] is a typed view of one key prefix: see [Collection.Get], [Collection.List], [Collection.Create],
// [Collection.Update], [Collection.Modify], [Collection.Put] and [Collection.Delete]. [Collection.Follow] delivers all
// records and then every change. [Member.Commit] writes records of several collections atomically. A lease
// ([Member.Grant]) deletes its records when it expires; renewing it does not write to disk.
//
// One, three or five members vote. A learner replicates without voting, as a standby or until it is promoted.
// [Options.Join] starts a new member. [Member.AddLearner], [Member.Promote], [Member.Remove] and [Member.Move] change
// the membership, and [Member.Peers] lists it. Raft elects a leader among the voters ([Member.Leader]). [Member.Lead]
// runs work on the leader in a [Term], which fences off the writes of a deposed leader.
//
// [Member.Snapshot] writes a member's database to a stream, and a [SnapshotStore] keeps snapshots on the local disk.
// [Restore] and [Replace] create a single-member cluster from a snapshot. [FindRemedy] reports how a damaged data
// directory can be recovered, and [Quarantine] moves it aside.
//
// Values are stored as JSON in a versioned envelope and encrypted ("sealed") by a [Sealer], whose key file is kept
// outside etcd's directory.
//
// The package guarantees that:
//
//   - every call returns by its deadline, with [ErrNoQuorum] if there is no quorum or [ErrClosed] if the member has
//     stopped;
//   - neither a call that changes nothing nor an idle member writes to disk;
//   - an unusable data directory is left unchanged and reported with an error that explains why.
//
// Only masters use this package. A node's local state is kept by store/cache.
package store
