package mirror

import (
	"bytes"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
	"piccolo.io/piccolo/topology"
)

// The writes of the creation stand for the file system, without which no state can be mounted.
func TestHistoryBeginsAfterTheCreation(t *testing.T) {
	for name, test := range map[string]struct {
		copies  int
		maxLoss time.Duration
		keeper  string
	}{
		"on a copy":               {1, 0, "b"},
		"on a copy with max_loss": {1, time.Hour, "b"},
		"on the writer":           {0, 0, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := startCreating(t, time.Second, test.copies, state.Record{Size: mib, MaxLoss: topology.Duration(test.maxLoss)})
			writer, log := c.disk("a"), c.disk(test.keeper).Log()
			c.await("a chain of the empty image", func() bool {
				_, growing := log.History().Growing()
				copies := c.current().Copies
				return growing && writer.Ready() && (test.copies == 0 || len(copies) == 1 && copies[0].Current)
			})
			c.fill(writer, 0, blockSize)
			c.fill(writer, blockSize, blockSize)
			want := c.nodes["a"].image()
			c.endCreation()
			c.await("the record", func() bool { return c.disk(test.keeper).Record().Phase == state.Serving })
			c.fill(writer, 0, blockSize)

			c.nodes[test.keeper].reboot()
			keeper := c.disk(test.keeper)
			first := keeper.Log().History().Chains[0].Start
			if !bytes.Equal(c.restore(keeper, first), want) {
				t.Errorf("the history begins at %+v, which is not the state that the creation left", first)
			}
		})
	}
}
