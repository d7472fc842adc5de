package mirror

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

func TestGrowthKeepsTheReserveAsRoot(t *testing.T) {
	c, _, b := pair(t, mib)
	c.replaceCard("b", 32*mib)
	c.edit(func(r *state.Record) { r.Size = 29 * mib })
	c.await("a refusal", func() bool { return strings.Contains(c.disk("b").Status().Problem, "keeps 4 MiB") })
	if size := c.disk("b").Size(); size != mib {
		t.Errorf("the image has grown to %d bytes", size)
	}
	c.must(b.stop())
}
