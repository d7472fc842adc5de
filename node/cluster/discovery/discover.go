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
)

const (
	// AnswerTime is how long masters have to answer on a network.
	AnswerTime = 2 * time.Second
	// lingerTime is how long others are waited for after the first master of
	// the cluster that is looked for: they answer at the same time.
	lingerTime = 300 * time.Millisecond
)

// ErrNoneFound: no master, or none of the right cluster, answers on this
// machine's networks.
var ErrNoneFound = errors.New("no master was found on this network")

// Discover asks this machine's networks for masters, for as long as
// AnswerTime, and returns them by cluster and name. What they say of
// themselves is not proven. found, where it is not nil, is called for each one
// when it answers.
func Discover(ctx context.Context, found func(mdns.Master)) ([]mdns.Master, error) {
	return discover(ctx, mdns.Browse, func(m mdns.Master) bool {
		if found != nil {
			found(m)
		}
		return false
	})
}

// discover ends soon after a master that is enough.
func discover(ctx context.Context, browse func(context.Context, func(mdns.Master)) error, enough func(mdns.Master) bool) ([]mdns.Master, error) {
	looking, cancel := context.WithTimeout(ctx, AnswerTime)
	defer cancel()
	out := []mdns.Master{}
	err := browse(looking, func(m mdns.Master) {
		out = append(out, m)
		if enough(m) {
			time.AfterFunc(lingerTime, cancel)
		}
	})
	if err == nil {
		err = ctx.Err()
	}
	slices.SortFunc(out, func(a, b mdns.Master) int {
		return cmp.Or(cmp.Compare(a.Cluster, b.Cluster), cmp.Compare(a.Fingerprint, b.Fingerprint), cmp.Compare(a.Name, b.Name), a.API.Compare(b.API))
	})
	return out, err
}

// Nearby are the addresses of masters on this machine's networks that say they
// are of the cluster with that CA, for a join that was not told any. Each is
// told to progress; whoever dials one pins the CA.
func Nearby(ctx context.Context, fingerprint string, browse func(context.Context, func(mdns.Master)) error, progress func(string, bool)) ([]string, error) {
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
		return nil, fmt.Errorf("%w that is of the token's cluster; there is %s", ErrNoneFound, listed(others, 5))
	}
	return nil, ErrNoneFound
}

// listed joins at most n words.
func listed(words []string, n int) string {
	text := strings.Join(words[:min(len(words), n)], ", ")
	if more := len(words) - n; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
