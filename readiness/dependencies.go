package readiness

import (
	"context"
	"strings"
)

// checkDependencies reports the changes that a running daemon repairs.
func (c *Checker) checkDependencies(ctx context.Context, _ Gate) finding {
	if c.opts.Changed == nil {
		return skip("not checked")
	}
	found := c.opts.Changed(ctx)
	switch {
	case len(found) > 0:
		return warn("the daemon repairs this within 30 s; if it does not, run 'piccolo alert ls' for the reason",
			"%s", strings.Join(found, "; "))
	case ctx.Err() != nil:
		return skip("the board is busy")
	}
	return ok("nothing needs repair")
}
