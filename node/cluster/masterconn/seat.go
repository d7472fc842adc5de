package masterconn

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

const (
	// JoinTimeout is the overall timeout for becoming a master. It allows for an election or another membership change
	// in progress.
	JoinTimeout = time.Minute
	// CallTimeout is the timeout for one call to one master.
	CallTimeout = 10 * time.Second
)

// JoinStore fetches the masters' secrets and adds this node to the store. The node must have a master certificate. It
// returns the peer addresses of the other masters. lost means that the node was a member before and has lost its data.
func JoinStore(
	ctx context.Context,
	dir *datadir.Dir,
	source *pki.Source,
	clock *pki.Clock,
	masters []string,
	own string,
	lost bool,
) ([]string, error) {
	if _, err := netip.ParseAddrPort(own); err != nil {
		return nil, fmt.Errorf("invalid store peer address: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, JoinTimeout)
	defer cancel()
	secrets, err := ask(ctx, source, clock, masters, func(ctx context.Context, m *client.Agent) (workload.Secrets, error) {
		return m.FetchSecrets(ctx)
	})
	if err != nil {
		return nil, fmt.Errorf("fetch the masters' secrets: %w", err)
	}
	if err := errors.Join(
		dir.Write(pki.CAKeyFile, secrets.CAKey),
		dir.Write(datadir.StoreKeyFile, secrets.StoreKey),
	); err != nil {
		return nil, err
	}
	if _, err := pki.LoadCA(dir.Path(), clock); err != nil {
		return nil, err
	}
	peers, err := ask(ctx, source, clock, masters, func(ctx context.Context, m *client.Agent) ([]string, error) {
		return m.TakeSeat(ctx, own, lost)
	})
	if err != nil {
		return nil, fmt.Errorf("join the store: %w", err)
	}
	return peers, nil
}

// Secrets reads the keys that a new master receives.
func Secrets(dir *datadir.Dir) (s workload.Secrets, err error) {
	if s.CAKey, err = dir.Read(pki.CAKeyFile); err != nil {
		return s, err
	}
	s.StoreKey, err = dir.Read(datadir.StoreKeyFile)
	return s, err
}

// ask tries call on each master in turn, with backoff, until it succeeds. Some calls succeed only on the leader.
func ask[T any](
	ctx context.Context,
	source *pki.Source,
	clock *pki.Clock,
	masters []string,
	call func(context.Context, *client.Agent) (T, error),
) (T, error) {
	config, err := pki.ClientTLS(pki.ClientOptions{Source: source, Clock: clock})
	if err != nil {
		return *new(T), err
	}
	one := func(address string) (out T, err error) {
		ctx, cancel := context.WithTimeout(ctx, CallTimeout)
		defer cancel()
		link, err := client.DialAgent(ctx, address, config.Clone())
		if err != nil {
			return out, err
		}
		defer func() { err = errors.Join(err, link.Close()) }()
		return call(ctx, link)
	}
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     200 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          1.5,
		MaxInterval:         2 * time.Second,
	}
	answer, err := backoff.Retry(ctx, func() (T, error) {
		var all error
		for _, address := range masters {
			out, err := one(address)
			if err == nil {
				return out, nil
			}
			all = errors.Join(all, fmt.Errorf("%s: %w", address, err))
		}
		return *new(T), all
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0))
	return answer, backoff.LastError(err)
}
