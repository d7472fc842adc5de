package mirror

import "time"

// This file has the writer's decisions about a copy. Package state builds on them: [state.Local.MayFlush] decides when
// a flush may be acknowledged, and the masters release a copy that the writer reports as silent.

// linkHealth is what the writer knows about how well a copy keeps up.
type linkHealth struct {
	// second is the unit of the timeouts, and silenceTimeout is how long the copy's node may be quiet.
	second, silenceTimeout time.Duration

	// Each of these durations is 0 if its condition does not hold.
	behindFor  time.Duration // the copy is not in sync
	owingFor   time.Duration // it owes an acknowledgment
	quietFor   time.Duration // it is behind or owing, and its node has shown no sign of life
	blockedFor time.Duration // its full queue holds up a write

	// hasTicket means that the copy could replace the writer, so that flushes wait for it.
	hasTicket bool
	// awaited means that the first mount after a power cut waits for the copy to check the image.
	awaited bool
	// failed means that the copy has reported that it cannot continue.
	failed bool
}

// stuck reports whether an acknowledgment is overdue even for a copy that says that it is busy.
func (h linkHealth) stuck() bool {
	return h.owingFor > busySeconds*h.second
}

// silent reports whether the copy should no longer count as current.
func (h linkHealth) silent() bool {
	if h.failed || h.stuck() {
		return true
	}
	if h.awaited {
		return false
	}
	catchUpTimeout := max(restartSeconds*h.second, h.silenceTimeout)
	return h.quietFor > h.silenceTimeout || h.behindFor > catchUpTimeout
}

// unresponsive reports whether the session should end because the copy does not answer.
func (h linkHealth) unresponsive() bool {
	return h.stuck() || h.quietFor > max(deadSeconds*h.second, 2*h.silenceTimeout)
}

// tooSlow reports whether the session should end so that a blocked write can continue. A copy with a ticket gets more
// time, because it protects the disk.
func (h linkHealth) tooSlow() bool {
	if !h.hasTicket && h.blockedFor > h.silenceTimeout {
		return true
	}
	return h.blockedFor > busySeconds*h.second
}

// recoveryFacts decides whose data counts where the writer's image and a copy's differ.
type recoveryFacts struct {
	// crashed means that the writer does not know how its last run ended. before is that run's stored progress.
	crashed bool
	before  progress
	// acknowledged means that the copy has acknowledged a mark since, so that the disk may have been mounted.
	acknowledged bool
	// alone and lossy mean that flushes may have completed without the copy.
	alone, lossy bool
	// ticket is the one that the writer has stored for the copy, or 0. copyAt is what the copy says that it has.
	ticket uint64
	copyAt position
}

// copyWins reports whether the writer should take the copy's data. After a power cut, the writer's journal may be
// damaged or missing. The copy must have every flushed write, and the disk must not have been mounted since.
func (f recoveryFacts) copyWins() bool {
	if !f.crashed || f.acknowledged {
		return false
	}
	if f.alone || f.lossy {
		return false
	}
	if f.ticket == 0 || f.copyAt.Holds != f.ticket {
		return false
	}
	// The ticket is not enough, because an earlier clone of the copy's card has it too.
	if f.copyAt.Epoch != f.before.Epoch {
		return false
	}
	if f.copyAt.Run == f.before.Run {
		return f.copyAt.Seq >= f.before.Flushed
	}
	return f.copyAt.Run > f.before.Run
}
