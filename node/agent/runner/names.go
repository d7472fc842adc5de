package runner

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
)

// labelNames holds the result of namesMark for the instance from which a container was created. Podman writes those
// names into its hosts file for every run, even if they have other addresses by then.
const labelNames = "io.piccolo.names"

// namesMark identifies the entries of an instance's hosts file. It is empty if the file names no service.
func namesMark(i workload.Instance) string {
	if !i.Range.IsValid() {
		return ""
	}
	return strconv.FormatUint(xxhash.Sum64String(strings.Join(i.Spec.ExtraHosts, " ")), 36)
}

// namesChanged reports whether the container was created with other names than the instance has now.
func namesChanged(c *podman.Container, i workload.Instance) bool {
	return i.Range.IsValid() && c.Labels[labelNames] != namesMark(i)
}

// namesOf returns the entries of an instance's hosts file that lead to services.
func namesOf(i workload.Instance) podman.Names {
	names := podman.Names{Range: i.Range.Services()}
	for _, entry := range i.Spec.ExtraHosts {
		_, text, _ := strings.Cut(entry, ":")
		if address, err := netip.ParseAddr(text); err == nil && names.Range.Contains(address) {
			names.Entries = append(names.Entries, entry)
		}
	}
	return names
}

// correctNames updates the hosts file of a running container after the names of its services have changed. It reports
// whether it started an operation.
func (w *Runner) correctNames(u *unit) bool {
	i := *u.want
	started := u.ctr.StartedAt
	upToDate := u.named.Equal(started) && slices.Equal(u.names, i.Spec.ExtraHosts)
	if !i.Range.IsValid() || upToDate {
		u.names = i.Spec.ExtraHosts // releases the previous plan
		return false
	}
	if w.now < u.namesAt {
		w.deadline(u.namesAt)
		return false
	}
	id := u.ctr.ID
	w.operation(u, opNames, w.inspects, operationTimeout, func(ctx context.Context) func() {
		err := w.opts.Podman.CorrectNames(ctx, id, namesOf(i))
		return func() {
			if err != nil { // the container's health checks go on until the next attempt
				u.namesAt = w.now + operationTimeout
				w.opts.Logger.Warn("cannot update the names of services in a container", "instance", u.id, "error", err)
				return
			}
			u.named = started
			u.names = i.Spec.ExtraHosts
		}
	})
	return true
}
