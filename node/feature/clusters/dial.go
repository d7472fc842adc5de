package clusters

import (
	"context"
	"errors"
	"net"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
)

// errRefused means that the parent has removed this cluster or never registered it.
var errRefused = errors.New("this cluster is no longer registered with its parent: " +
	"run `piccolo cluster detach`, then join again")

// parentClock returns a separate clock for validating another cluster's certificates, so that they cannot affect this
// cluster's time.
func parentClock() (*pki.Clock, error) { return pki.NewClock(pki.ClockOptions{}) }

// register registers this cluster as a child with the given master (host:port). It also returns the parent's CA, which
// the token pins.
func register(
	ctx context.Context, master string, token auth.Token, r workload.ClusterRegistration,
) (workload.ClusterAdmission, []byte, error) {
	none := workload.ClusterAdmission{}
	clock, err := parentClock()
	if err != nil {
		return none, nil, err
	}
	config, pinned, err := pki.EnrolTLS(token.Fingerprint, clock)
	if err != nil {
		return none, nil, err
	}
	c, err := client.NewHTTP(client.HTTPOptions{Server: "https://" + master, TLS: config})
	if err != nil {
		return none, nil, err
	}
	defer c.Close()
	a, err := c.RegisterCluster(ctx, r)
	return a, pinned.CAPEM(), err
}

// dial returns a client for a parent master that authenticates with this cluster's credential.
func dial(master string, ca []byte, credential auth.Secret) (*client.HTTP, error) {
	clock, err := parentClock()
	if err != nil {
		return nil, err
	}
	authority, err := pki.ParseCACertificate(ca)
	if err != nil {
		return nil, err
	}
	config, err := pki.ClientTLS(pki.ClientOptions{CA: authority, Clock: clock})
	if err != nil {
		return nil, err
	}
	return client.NewHTTP(client.HTTPOptions{Server: "https://" + master, TLS: config, Token: credential})
}

// openSession opens the connection over which the parent sends requests, and returns the parent's current masters.
func openSession(
	ctx context.Context, master string, ca []byte, id string, credential auth.Secret,
) (net.Conn, []string, error) {
	c, err := dial(master, ca, credential)
	if err != nil {
		return nil, nil, err
	}
	conn, masters, err := c.OpenClusterSession(ctx, id)
	return conn, masters, refused(err)
}

// endSession notifies the parent that this cluster is no longer its child.
func endSession(ctx context.Context, master string, ca []byte, id string, credential auth.Secret) error {
	c, err := dial(master, ca, credential)
	if err != nil {
		return err
	}
	defer c.Close()
	return refused(c.EndClusterSession(ctx, id))
}

// refused maps a denial to errRefused, to distinguish a parent that rejects this cluster from an unreachable
// one.
func refused(err error) error {
	if known, ok := errors.AsType[*api.Error](err); ok && known.Kind == api.KindDenied {
		return errRefused
	}
	return err
}
