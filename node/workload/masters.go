package workload

import "time"

// Presence is what a master shares with the other masters about a node: whether the node is attached to it, and the
// node's last heartbeat.
type Presence struct {
	Node     string
	Attached bool
	// Unreported is true until the first report of the session is stored.
	Unreported bool
	// Heard reports whether this master has received a heartbeat from the node. HeardAgo is the age of the last one
	// when this message was sent. It is relative because the masters' clocks may differ.
	Heard     bool
	HeardAgo  time.Duration
	Heartbeat Heartbeat
}

// Inquiry is a request to the master that a node is attached to.
type Inquiry struct {
	Node string
	// Stats requests the node's container stats. Otherwise the inquiry only checks that the node responds.
	Stats bool
}

// Secrets holds the keys that only masters have.
type Secrets struct {
	// CAKey is the cluster's CA key in PEM format. StoreKey is the store's key file.
	CAKey, StoreKey []byte
}

// Standing is the status that a master reports to the other masters.
type Standing struct {
	Epoch Epoch
	// Revision is the latest write known to the master.
	Revision int64
	// Quorum reports whether a majority of the voters has just responded to the master.
	Quorum bool
	// Damaged means that the master's files are damaged. Revision is then the latest one that it could recover on its
	// own.
	Damaged bool
	// Wall is the master's wall clock time, or zero if not reported. Sound reports whether that time is consistent with
	// the master's local evidence.
	Wall  time.Time
	Sound bool
}
