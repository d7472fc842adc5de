package pki

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/cenkalti/backoff/v7"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// longestSleep is how often the renewer rechecks the clock and the certificate, which others may replace.
	longestSleep = time.Hour
	// renewTimeout is the timeout for one attempt.
	renewTimeout = 30 * time.Second
)

// RenewFunc obtains a certificate for a DER-encoded request and returns the PEM chain. It calls a master or, on a
// master, the CA directly.
type RenewFunc func(ctx context.Context, csr []byte) (chainPEM []byte, err error)

// RenewerOptions configures a Renewer.
type RenewerOptions struct {
	Source *Source
	Clock  *Clock
	Renew  RenewFunc
	// Logger is optional.
	Logger *slog.Logger
}

func (o *RenewerOptions) validate() error {
	switch {
	case o.Source == nil:
		return errors.New("option Source is required")
	case o.Clock == nil:
		return errors.New("option Clock is required")
	case o.Renew == nil:
		return errors.New("option Renew is required")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return nil
}

// Renewer renews a node certificate after two thirds of its lifetime. If the new certificate cannot be written to disk,
// it keeps renewing until a write succeeds.
type Renewer struct {
	opts    RenewerOptions
	stepped chan struct{}
}

// NewRenewer validates the options and returns a Renewer. Call Run to start it.
func NewRenewer(o RenewerOptions) (*Renewer, error) {
	if err := o.validate(); err != nil {
		return nil, fmt.Errorf("set up certificate renewal: %w", err)
	}
	return &Renewer{opts: o, stepped: make(chan struct{}, 1)}, nil
}

// ClockStepped makes the renewer check at once whether the certificate is due, even if it has just renewed it or failed
// to. Call it when the clock has been set. It never blocks.
func (r *Renewer) ClockStepped() { wake.Up(r.stepped) }

// Run renews the certificate until ctx is canceled, then returns nil. It retries failures with randomized exponential
// backoff, capped at a tenth of the certificate's lifetime and at one hour.
func (r *Renewer) Run(ctx context.Context) error {
	var next gate
	pause := r.pauses()
	for r.wait(ctx, next) {
		err := r.once(ctx)
		if ctx.Err() != nil {
			return nil
		}
		leaf := r.opts.Source.Current()
		if err != nil {
			d := pause.NextBackOff()
			next = gate{due: time.Now().Add(d), unsaved: time.Now().Add(d)}
			r.opts.Logger.Warn("certificate renewal failed, retrying",
				"error", err, "retry_in", d, "not_after", leaf.NotAfter)
			continue
		}
		if err := r.opts.Clock.Save(); err != nil {
			r.opts.Logger.Warn("cannot save the renewal time", "error", err)
		}
		pause = r.pauses()
		next = gate{due: time.Now().Add(r.rest(leaf)), unsaved: time.Now().Add(pause.InitialInterval)}
		r.opts.Logger.Info("certificate renewed", "serial", serialHex(leaf), "not_after", leaf.NotAfter)
	}
	return nil
}

// gate holds the earliest times for the next attempt. They are monotonic, and a step lifts them once. Without
// the gate, a clock that is far ahead would make every new certificate due immediately and renew in a loop. unsaved
// applies while the certificate is not on disk.
type gate struct{ due, unsaved time.Time }

// rest returns the minimum delay before a new certificate is renewed: a third of its lifetime. A master with a suspect
// clock backdates certificates heavily, so the delay is capped at a third of the remaining validity. The cap is at
// least an hour, because little validity seems to remain when the local clock is ahead.
func (r *Renewer) rest(leaf *x509.Certificate) time.Duration {
	rest := life(leaf) / 3
	if left := leaf.NotAfter.Sub(r.opts.Clock.Now()); left > 0 {
		rest = min(rest, max(left/3, longestSleep))
	}
	return rest
}

// wait blocks until a renewal is due and the gate allows it. It returns false if ctx is canceled.
func (r *Renewer) wait(ctx context.Context, next gate) bool {
	for {
		d := max(r.untilDue(), time.Until(next.due))
		if r.opts.Source.identity.notSaved() != nil {
			d = min(d, time.Until(next.unsaved))
		}
		if d <= 0 {
			return ctx.Err() == nil
		}
		select {
		case <-time.After(min(d, longestSleep)):
		case <-r.stepped:
			next = gate{}
		case <-ctx.Done():
			return false
		}
	}
}

func (r *Renewer) untilDue() time.Duration {
	leaf := r.opts.Source.Current()
	if leaf.NotAfter.IsZero() {
		return longestSleep // a lost certificate is replaced on the next connection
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
		return fmt.Errorf("the new certificate is in use, but was not saved and will be lost on restart: %w", err)
	}
	return nil
}

func (r *Renewer) pauses() *backoff.ExponentialBackOff {
	l := cmp.Or(life(r.opts.Source.Current()), DefaultLifetime) // a lost certificate has no lifetime
	b := backoff.NewExponentialBackOff()
	b.InitialInterval = min(max(l/100, time.Second/2), time.Minute)
	b.MaxInterval = min(max(l/10, b.InitialInterval), time.Hour)
	b.RandomizationFactor = 0.5
	b.Reset()
	return b
}
