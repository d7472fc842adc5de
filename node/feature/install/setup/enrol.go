package setup

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/readiness"
	"piccolo.io/piccolo/topology"
)

const (
	// registerTimeout is the timeout of one registration request.
	registerTimeout = 10 * time.Second
	// registrationTimeout is how long to retry a master that is reachable but busy, for example because many boards are
	// joining at once.
	registrationTimeout = 10 * time.Minute
)

// enrol registers this board with the master and saves the admission.
func (e *enrolment) enrol(ctx context.Context, report readiness.Report) (_ workload.Admission, err error) {
	identity, err := e.key()
	if err != nil {
		return workload.Admission{}, err
	}
	defer func() {
		switch {
		case err == nil:
		case e.known:
			err = errors.Join(err, e.dir.Clear(pki.NodeKeyFile))
		default:
			err = errors.Join(err, e.dir.Clear())
		}
	}()
	a, err := e.register(ctx, identity, report)
	if err != nil {
		return a, err
	}
	return a, e.keep(ctx, identity, a)
}

// key returns the key left by an interrupted join, or a new key. It removes any other files of that join.
func (e *enrolment) key() (*pki.Identity, error) {
	if err := e.dir.Clear(pki.NodeKeyFile); err != nil {
		return nil, err
	}
	identity, err := pki.LoadIdentity(e.dir.Path())
	switch {
	case err == nil:
		e.known = true
		return identity, nil
	case errors.Is(err, pki.ErrBadKey): // an unusable key cannot prove the earlier identity
		err = e.dir.Clear()
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err != nil {
		return nil, err
	}
	return pki.CreateKey(e.dir.Path())
}

// register requests admission and waits for an administrator's approval. It retries if the master restarts.
func (e *enrolment) register(
	ctx context.Context,
	identity *pki.Identity,
	report readiness.Report,
) (workload.Admission, error) {
	e.m.ID = identity.ID()
	waiting := false
	busy := false
	began := time.Now()
	link := &masterLink{address: e.opts.Master, config: e.tls}
	defer func() {
		if err := link.close(); err != nil {
			e.opts.Logger.Debug("close connection", "error", err)
		}
	}()
	wait := &backoff.ExponentialBackOff{
		InitialInterval:     500 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          1.5,
		MaxInterval:         10 * time.Second,
	}
	a, err := backoff.Retry(ctx, func() (workload.Admission, error) {
		a, err := e.ask(ctx, link, identity, report)
		switch {
		case err == nil && a.Status == topology.StatusPending:
			if !waiting {
				name := cmp.Or(a.Name, e.m.Name)
				e.opts.Progress("waiting for an administrator: run `piccolo node approve "+name+"` on a master", true)
			}
			waiting = true
			return a, backoff.RetryAfter(max(a.RetryAfter, time.Second), nil)
		case err == nil:
			return a, nil
		case transient(err) && (waiting || time.Since(began) < registrationTimeout):
			if !busy {
				e.opts.Progress(busyText(e.opts.Master), true)
			}
			busy = true
			return a, errors.Join(err, link.close())
		}
		return a, backoff.Permanent(err)
	}, backoff.WithBackOff(wait), backoff.WithMaxElapsedTime(0))
	if err != nil && waiting && ctx.Err() != nil {
		return a, fmt.Errorf("wait for approval: %w; the request is still pending: run `piccolo join` again to resume",
			ctx.Err())
	}
	return a, backoff.LastError(err)
}

// ask sends one registration request and records whether the master may now know this board's key.
func (e *enrolment) ask(
	ctx context.Context,
	link *masterLink,
	identity *pki.Identity,
	report readiness.Report,
) (workload.Admission, error) {
	ctx, cancel := context.WithTimeout(ctx, registerTimeout)
	defer cancel()
	conn, err := link.get(ctx)
	if err != nil {
		return workload.Admission{}, err
	}
	e.m.Address = conn.Own
	if e.m.Fixed {
		e.m.Address = e.opts.Advertise.Addr().String()
	}
	a, err := conn.Register(ctx, identity, e.registration(ctx, report))
	switch {
	case errors.Is(err, topology.ErrRemoved):
		e.known = false
		return a, &api.Error{Kind: api.KindDenied, Message: err.Error(), Err: topology.ErrRemoved,
			Hint: "this board's key was deleted: run `piccolo join` again to join as a new node"}
	case err == nil || !refused(err):
		e.known = true
	}
	return a, err
}

// refused reports whether the master rejected the request without creating a record.
func refused(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Kind != api.KindUnavailable && e.Kind != api.KindTooMany && e.Kind != api.KindInternal
}

// transient reports whether an error from a previously reachable master is worth retrying.
func transient(err error) bool {
	if answer, ok := errors.AsType[*api.Error](err); ok {
		return answer.Kind == api.KindUnavailable || answer.Kind == api.KindTooMany
	}
	var network *net.OpError
	// A master that stops during the handshake causes ErrNotPiccolo.
	return errors.As(err, &network) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, io.EOF) || errors.Is(err, pki.ErrNotPiccolo)
}

// masterLink is a connection to a master that is opened on demand.
type masterLink struct {
	address string
	config  *tls.Config
	open    *client.Agent
}

func (l *masterLink) get(ctx context.Context) (_ *client.Agent, err error) {
	if l.open == nil {
		l.open, err = client.DialAgent(ctx, l.address, l.config.Clone())
	}
	return l.open, err
}

func (l *masterLink) close() error {
	if l.open == nil {
		return nil
	}
	err := l.open.Close()
	l.open = nil
	return err
}
