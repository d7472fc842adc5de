package master

import (
	"testing"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// The time since a node's last contact does not depend on
// what the wall clock does meanwhile: a clock that is set back must not make an
// old sign of life a fresh one for other masters.
func TestHeartbeatAgeIgnoresClockSteps(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	b.beat()
	for _, step := range []time.Duration{time.Hour, -2 * time.Hour} {
		before := c.presence(b.id).HeardAgo
		c.wall.advance(step)
		if p := c.presence(b.id); !p.Heard || p.HeardAgo < before || p.HeardAgo > time.Minute {
			t.Errorf("after a clock step of %s: HeardAgo = %s, want between %s and a minute", step, p.HeardAgo, before)
		}
	}
}

// A backup that was made while a clock was ahead is replaced
// at once, not when that time has come.
func TestBackupFromTheFutureIsReplaced(t *testing.T) {
	t.Parallel()
	c := newCluster(t, nil)
	b := c.ready("kitchen")
	c.snapshot.Store(&Snapshot{Revision: 9, Time: c.wall.now()})
	key := backuprecord.RecoveryKey{Recipient: "age1x"}
	if _, _, err := c.recovery.Collection.Put(t.Context(), recoveryKey, key); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the recovery key", func() string {
		if _, ok := c.recovery.Get(recoveryKey); !ok {
			return "it is not there"
		}
		return ""
	})
	h := b.heartbeat()
	h.Held = &backuprecord.Held{Revision: 3, Epoch: 1, Bytes: 5, Recipient: key.Recipient, Time: c.wall.now().Add(1000 * time.Hour)}
	must[workload.HeartbeatReply](t)(c.Heartbeat(t.Context(), b.connection, h))
	b.await("to be asked for the newest backup", func(n workload.Notice) bool { return n.Hold == 9 })
}
