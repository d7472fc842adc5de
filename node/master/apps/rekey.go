package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/master/certs"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
)

// Rekey deletes the host certificates from a store that no master runs on, so that they are issued again, and returns
// the names of the secrets. It fails while a service uses a protected volume, because nodes with different CAs cannot
// mirror it.
func Rekey(ctx context.Context, st *store.Member) (names []string, _ error) {
	apps, err := listReadable[workload.AppRecord](ctx, st, "apps", "app")
	revisions, err2 := listReadable[workload.App](ctx, st, "revisions", "revision")
	secrets, err3 := listReadable[workload.File](ctx, st, "secrets", "secret")
	if err := errors.Join(err, err2, err3); err != nil {
		return nil, err
	}
	var stops []string
	byKey := values(revisions)
	for _, r := range apps {
		runs := func(service string) bool { return !r.Value.Stops(service) }
		mirrors := func(d workload.Data) bool {
			return d.Protection.Copies != nil && slices.ContainsFunc(d.Services, runs)
		}
		if slices.ContainsFunc(byKey[revisionKey(r.Key, r.Value.Revision)].Data(), mirrors) {
			stops = append(stops, "`piccolo app stop "+r.Key+"`")
		}
	}
	if len(stops) > 0 {
		return nil, fmt.Errorf(
			"%w: apps with protected volumes must be stopped until all nodes have the new keys: run %s",
			topology.ErrTransition,
			strings.Join(stops, ", "))
	}
	for _, r := range secrets {
		names = append(names, r.Key)
	}
	return names, certs.DeleteAll(ctx, st)
}
