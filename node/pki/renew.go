package pki

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v5"
)

const (
	// longestSleep is after how long the renewer looks at the clock again: a
	// clock that was stepped shifts the due time, and a timer does not notice.
	longestSleep = time.Hour
	// renewTimeout bounds one attempt.
	renewTimeout = 30 * time.Second
)

// RenewFunc gets a new certificate for a request in DER, and returns its chain
// in PEM. It asks a master, or on a master the CA itself.
type RenewFunc func(ctx context.Context, csr []byte) (chainPEM []byte, err error)

// RenewerOptions says what a Renewer works with.
type RenewerOptions struct {
	Source *Source
	Clock  *Clock
	Renew  RenewFunc
	// Logger; default none.
	Logger *slog.Logger
}

func (o *RenewerOptions) validate() error {
	switch {
	case o.Source == nil:
		return errors.New("option Source is missing")
	case o.Clock == nil:
		return errors.New("option Clock is missing")
	case o.Renew == nil:
		return errors.New("option Renew is missing")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Renewer replaces a node's certificate at two thirds of its life, and one that is not
// on the disk as soon as that takes another.
type Renewer struct{ opts RenewerOptions }

// NewRenewer checks the options and starts nothing.
func NewRenewer(o RenewerOptions) (*Renewer, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("prepare renewal of certificate: %w", err)
	}
	return &Renewer{o}, nil
}

// Run renews until the context ends, and then returns nil. A failed attempt is
// repeated with growing, random pauses of at most a tenth of the certificate's
// life and one hour.
func (r *Renewer) Run(ctx context.Context) error {
	var next gate
	pause := r.pauses()
	for {
		if !r.wait(ctx, next) {
			return nil
		}
		err := r.once(ctx)
		if ctx.Err() != nil {
			return nil
		}
		leaf := r.opts.Source.Current()
		if err != nil {
			d := pause.NextBackOff()
			next = gate{due: time.Now().Add(d), unsaved: time.Now().Add(d)}
			r.opts.Logger.Warn("renewal of the certificate has failed, trying again", "error", err, "retry_in", d, "not_after", leaf.NotAfter)
			continue
		}
		if err := r.opts.Clock.Save(); err != nil {
			r.opts.Logger.Warn("time of renewal was not kept", "error", err)
		}
		pause = r.pauses()
		next = gate{due: time.Now().Add(r.rest(leaf)), unsaved: time.Now().Add(pause.InitialInterval)}
		r.opts.Logger.Info("certificate renewed", "serial", serialHex(leaf), "not_after", leaf.NotAfter)
	}
}

// gate is when the next attempt may be made at the earliest, in monotonic time
// so that no step of the clock shifts it. Without it a clock that runs far
// ahead would renew again and again: by such a clock each new certificate is
// due at once. One that is not on the disk is tried again from unsaved on.
type gate struct{ due, unsaved time.Time }

// rest is how long a new certificate is left alone: a third of its life. One that a
// master with a doubted clock has signed begins long before it was made, so that a
// third of what is left of it counts; an hour at least, because by a clock that is
// ahead next to nothing is left of any.
func (r *Renewer) rest(leaf *x509.Certificate) time.Duration {
	rest := life(leaf) / 3
	if left := leaf.NotAfter.Sub(r.opts.Clock.Now()); left > 0 {
		rest = min(rest, max(left/3, longestSleep))
	}
	return rest
}

// wait returns when a renewal is due and its gate is open. It is false once ctx has ended.
func (r *Renewer) wait(ctx context.Context, next gate) bool {
	for {
		d := max(r.untilDue(), time.Until(next.due))
		if r.opts.Source.identity.notSaved() != nil {
			d = min(d, time.Until(next.unsaved))
		}
		if d <= 0 {
			return ctx.Err() == nil
		}
		timer := time.NewTimer(min(d, longestSleep))
		select {
		case <-ctx.Done():
			timer.Stop()
			return false
		case <-timer.C:
		}
	}
}

// untilDue is computed again from the clock at each look.
func (r *Renewer) untilDue() time.Duration {
	leaf := r.opts.Source.Current()
	if leaf.NotAfter.IsZero() {
		return longestSleep // a lost one comes back with the next connection
	}
	due := leaf.NotBefore.Add(min(life(leaf), MaxLifetime) * 2 / 3)
	return due.Sub(r.opts.Clock.Now())
}

func life(c *x509.Certificate) time.Duration { return c.NotAfter.Sub(c.NotBefore) }

func (r *Renewer) once(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, renewTimeout)
	defer cancel()
	csr, err := r.opts.Source.identity.CSR()
	if err != nil {
		return fmt.Errorf("renew certificate: %w", err)
	}
	chain, err := r.opts.Renew(ctx, csr)
	if err != nil {
		return fmt.Errorf("renew certificate: %w", err)
	}
	if err := r.opts.Source.Renew(chain); err != nil {
		return fmt.Errorf("renew certificate: %w", err)
	}
	if err := r.opts.Source.identity.notSaved(); err != nil {
		return fmt.Errorf("the new certificate is in use, but lost when this process ends: %w", err)
	}
	return nil
}

func (r *Renewer) pauses() *backoff.ExponentialBackOff {
	l := life(r.opts.Source.Current())
	if l == 0 {
		l = DefaultLifetime // a lost one says nothing of its own
	}
	b := backoff.NewExponentialBackOff()
	b.InitialInterval = min(max(l/100, time.Second/2), time.Minute)
	b.MaxInterval = min(max(l/10, b.InitialInterval), time.Hour)
	b.RandomizationFactor = 0.5
	b.Reset()
	return b
}
