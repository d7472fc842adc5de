package history

import (
	"context"
	"slices"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/master/records"
)

// This file reads the records of earlier formats.

// withUnchained adds the audit entries of format 0 to those of the chain.
func (c *chain) withUnchained(ctx context.Context, chained []auth.AuditEntry) ([]auth.AuditEntry, error) {
	old, err := records.Values(ctx, c.unchained)
	if err != nil {
		return nil, err
	}
	// Merge by time, but preserve the order within each list, since clocks may be wrong.
	out := make([]auth.AuditEntry, 0, len(chained)+len(old))
	for _, e := range chained {
		for len(old) > 0 && !old[0].At.After(e.At) {
			out = append(out, old[0])
			old = old[1:]
		}
		out = append(out, e)
	}
	return slices.Concat(out, old), nil
}
