package disk

// conditionFacts is everything that decides the state that users see for a disk.
type conditionFacts struct {
	// unverified means that the masters were restored, and a node may have a newer record.
	unverified bool
	// creating means that no service has used the disk yet, and filling that a volume's data is not on it yet.
	creating, filling bool
	// moving means that the writer is being moved to another node.
	moving bool

	// writerDown means that the writer is lost, has failed or was removed. writerRemoved is the last of these.
	writerDown, writerRemoved bool
	// suspended means that the disk waits for its writer, because the cluster shuts down or returns from that.
	suspended bool
	// corrupt means that the file system has errors, and repairing that the writer still expects to fix them.
	corrupt, repairing bool
	// cannotMount means that the writer reports a problem and has not mounted the disk.
	cannotMount bool

	// hasCurrentCopy means that a reachable copy could take over. wantsCopies is false for `copies: 0`.
	hasCurrentCopy, wantsCopies bool
}

// condition is a disk's state together with its reason.
type condition int

const (
	blockedUnverified condition = iota
	blockedWhileCreating
	blockedByShutdown
	blockedWriterRemoved
	blockedWriterDown
	blockedRepairing
	blockedCorrupt
	blockedCannotMount
	failingOver
	beingFilled
	beingMoved
	protectedByCopy
	unprotectedByRequest
	unprotectedWithoutCopy
)

// judge decides whether a disk is protected and, if not, why. The first case that applies wins. It only describes the
// disk: a failover is decided in state/failover.go.
func judge(f conditionFacts) condition {
	switch {
	case f.unverified:
		return blockedUnverified
	case f.writerDown && f.creating:
		return blockedWhileCreating
	case f.writerDown && f.suspended:
		return blockedByShutdown
	case f.writerRemoved && !f.hasCurrentCopy:
		return blockedWriterRemoved
	case f.writerDown && !f.hasCurrentCopy:
		return blockedWriterDown
	case f.writerDown:
		return failingOver
	case f.repairing:
		return blockedRepairing
	case f.corrupt:
		return blockedCorrupt
	case f.cannotMount:
		return blockedCannotMount
	case f.filling:
		return beingFilled
	case f.moving:
		return beingMoved
	case f.hasCurrentCopy:
		return protectedByCopy
	case !f.wantsCopies:
		return unprotectedByRequest
	default:
		return unprotectedWithoutCopy
	}
}

// state returns the value of DiskInfo.State.
func (c condition) state() string {
	switch c {
	case failingOver:
		return stateFailingOver
	case beingFilled:
		return stateCreating
	case beingMoved:
		return stateMoving
	case protectedByCopy:
		return stateProtected
	case unprotectedByRequest, unprotectedWithoutCopy:
		return stateUnprotected
	default:
		return StateBlocked
	}
}
