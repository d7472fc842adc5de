package main

import (
	"context"
	"fmt"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// burstScript writes and syncs a file that is large enough to stay in the copy's backlog, and prints its checksum. With
// the argument "true", it leaves a second write running.
const burstScript = `head -c 40MB /dev/urandom | tee /data/burst | cksum
sync /data/burst
if $0; then dd if=/data/burst of=/data/interrupted bs=1M oflag=direct >/dev/null 2>&1 & fi`

// burst requires a failover without loss after a power cut that follows or interrupts a bulk write.
func (r cardRound) burst(ctx context.Context) error {
	interrupted := r.random.IntN(2) == 0
	written, err := r.Exec(ctx, "sh", "-ec", burstScript, fmt.Sprint(interrupted))
	if err != nil {
		return err
	}
	if r.random.IntN(2) == 0 {
		err = r.deadWriter(ctx)
	} else if err = r.Lab.Do(ctx, "power-cut", r.holders[0]); err == nil {
		err = r.recovered(ctx, []string{"a power cut of the writer after a burst"}, false)
	}
	if err != nil {
		return err
	}
	return lab.Poll(ctx, time.Minute, "the file of the burst can be read", func() error {
		read, err := r.Exec(ctx, "sh", "-ec", "cksum </data/burst")
		if err == nil && read != written {
			r.r.violation("burst", "the synced file had the checksum %q, and now has %q", written, read)
		}
		return err
	})
}
