package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/cluster/mdns"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// AnswerTime is how long discovery waits for masters to respond.
	AnswerTime = 2 * time.Second
	// lingerTime is how long to wait for more responses after the first matching master. Masters respond at about the
	// same time.
	lingerTime = 300 * time.Millisecond
)

// ErrNoneFound means that no master of the wanted cluster responded on the local networks.
var ErrNoneFound = errors.New("no master was found on this network")

// Discover queries the local networks for AnswerTime and returns the masters that respond, sorted by cluster and name.
// Responses are not authenticated. If found is not nil, it is called for each master as it responds.
func Discover(ctx context.Context, found func(mdns.Master)) ([]mdns.Master, error) {
	return discover(ctx, mdns.Browse, func(m mdns.Master) bool {
		if found != nil {
			found(m)
		}
		return false
	})
}

// discover browses for masters and stops shortly after enough returns true.
func discover(
	ctx context.Context, browse func(context.Context, func(mdns.Master)) error, enough func(mdns.Master) bool,
) ([]mdns.Master, error) {
	browsing, cancel := context.WithTimeout(ctx, AnswerTime)
	defer cancel()
	out := []mdns.Master{}
	err := browse(browsing, func(m mdns.Master) {
		out = append(out, m)
		if enough(m) {
			time.AfterFunc(lingerTime, cancel)
		}
	})
	if err == nil {
		err = ctx.Err()
	}
	lean.SortFunc(out, func(a, b mdns.Master) int {
		return cmp.Or(
			cmp.Compare(a.Cluster, b.Cluster),
			cmp.Compare(a.Fingerprint, b.Fingerprint),
			cmp.Compare(a.Name, b.Name),
			a.API.Compare(b.API),
		)
	})
	return out, err
}

// Nearby returns the addresses of the masters on the local networks that claim the CA fingerprint, for a join without a
// master address. It reports each master to progress. Callers must pin the CA when they connect.
func Nearby(
	ctx context.Context,
	fingerprint string,
	browse func(context.Context, func(mdns.Master)) error,
	progress func(string, bool),
) ([]string, error) {
	progress("looking for masters on this network", false)
	all, err := discover(ctx, browse, func(m mdns.Master) bool {
		progress(fmt.Sprintf("found master %s of cluster %s at %s", m.Name, m.Cluster, m.API), false)
		return m.Of(fingerprint)
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoneFound, err)
	}
	var out, others []string
	for _, m := range all {
		if m.Of(fingerprint) {
			out = append(out, m.API.String())
		} else if name := m.Cluster + " (" + m.Name + " at " + m.API.String() + ")"; !slices.Contains(others, name) {
			others = append(others, name)
		}
	}
	switch {
	case len(out) > 0:
		return out[:min(len(out), MaxElsewhere)], nil
	case len(others) > 0:
		return nil, fmt.Errorf("%w for the token's cluster; other clusters found: %s", ErrNoneFound, listed(others, 5))
	}
	return nil, ErrNoneFound
}

// listed joins the first n words and counts the rest.
func listed(words []string, n int) string {
	text := strings.Join(words[:min(len(words), n)], ", ")
	if more := len(words) - n; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
