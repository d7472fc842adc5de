package certs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/master/acme"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/master/mirror"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/doubling"
)

const (
	// orderTime limits one order, including the wait for the nodes or name servers to serve its challenge.
	orderTime = 2 * time.Minute
	// maxOrderPause is the longest pause after a failed order. Let's Encrypt suspends a name that
	// keeps failing more often than once a day.
	maxOrderPause = 24 * time.Hour
	// orderSlack shortens a pause so that it ends before the periodic check at which the retry is due.
	orderSlack = 5 * time.Minute
	// earlyOrders limits the orders by deploys and restarts in one pause, because a rule may restart a service every
	// minute.
	earlyOrders = 3
	// appliedTime is how long to wait for the nodes to serve a challenge. appliedAgain is the polling interval.
	appliedTime  = 10 * time.Second
	appliedAgain = 200 * time.Millisecond
)

// Order orders missing and expiring ACME certificates one at a time, until ctx is done.
func (m *Manager) Order(ctx context.Context, term store.Term) error {
	failed := failedOrders{}
	for loop.Wait(ctx, m.order, 0) {
		config, _ := m.opts.Config()
		secret, _ := m.opts.Secrets.Get(config.ACMEDNS.Secret)
		settings := fmt.Sprint(config.ACMEDirectory, config.ACMEDNS, secret.Value.Version)
		m.refreshAdvice(ctx, config.ACMEDirectory)
		for _, host := range failed.due(m.Due(config.ACMEDirectory), settings, m.retries, time.Now()) {
			restarts := m.retries(host)
			err := m.request(ctx, term, host, config.ACMEDirectory, m.acmeDNS(config.ACMEDNS, secret.Value.Content))
			if ctx.Err() != nil {
				return nil
			}
			if err == nil {
				delete(failed, host)
				continue
			}
			pause := failed.add(host, settings, restarts, time.Now())
			m.opts.Logger.Warn("ACME certificate order failed", "host", host, "again_in", pause, "error", err)
		}
	}
	return nil
}

// Retry asks the leader to repeat the failed orders for an app's websites. It only logs errors, because the orders are
// repeated later anyway.
func (m *Manager) Retry(ctx context.Context, app workload.App) {
	failed := m.Uncertified()
	for _, s := range app.Services {
		if s.Web == nil || failed[s.Web.Host] == "" {
			continue
		}
		host := s.Web.Host
		delete(failed, host) // several services may share it
		row, ok := m.certificates.Get(host)
		if !ok {
			continue
		}
		row.Value.Retries++
		if err := m.certificates.Commit(ctx, m.certificates.OpPut(host, row.Revision, row.Value)); err != nil {
			m.opts.Logger.Warn("cannot request a new ACME order", "host", host, "error", err)
		}
	}
}

// retries returns a number that changes when a host's website is deployed or restarted after a failed order.
func (m *Manager) retries(host string) int {
	c, _ := m.Get(host)
	return c.Retries + m.opts.Restarts(host)
}

// failedOrders holds the backoff state of each host whose last order failed.
type failedOrders map[string]failedOrder

type failedOrder struct {
	settings string
	at       time.Time
	pause    time.Duration
	// rounds counts the pauses so far.
	rounds int
	// restarts is the result of Manager.retries before the last order, and early counts the orders during this pause.
	restarts, early int
}

func (o failedOrder) pauses(now time.Time) bool { return now.Sub(o.at) < o.pause-orderSlack }

// add records a failure and returns the pause until the next attempt.
func (f failedOrders) add(host, settings string, restarts int, now time.Time) time.Duration {
	o := f[host]
	o.early++
	if !o.pauses(now) {
		pause := doubling.Nth(certificatesEvery, maxOrderPause, o.rounds)
		o = failedOrder{settings: settings, at: now, pause: pause, rounds: o.rounds + 1}
	}
	o.restarts = restarts
	f[host] = o
	return o.pause - now.Sub(o.at)
}

// due returns the hosts that are not backing off, or have been deployed or restarted since the failure. It drops the
// failures with other settings and of other hosts.
func (f failedOrders) due(hosts []string, settings string, restartsOf func(string) int, now time.Time) []string {
	maps.DeleteFunc(f, func(host string, o failedOrder) bool {
		return o.settings != settings || !slices.Contains(hosts, host)
	})
	return slices.DeleteFunc(hosts, func(host string) bool {
		o, ok := f[host]
		return ok && o.pauses(now) && (o.early >= earlyOrders || o.restarts == restartsOf(host))
	})
}

// Due returns the hosts whose certificate is not from this directory or is due for renewal.
func (m *Manager) Due(directory string) []string {
	if directory == "" {
		return nil
	}
	var out []string
	for _, r := range m.certificates.All() {
		if public(r.Key) && m.shown(r.Key) &&
			(r.Value.Directory != directory || !m.opts.Now().Before(m.renewAt(r.Key, r.Value))) {
			out = append(out, r.Key)
		}
	}
	return out
}

// Uncertified returns the hosts whose ACME order failed, with the reason for each.
func (m *Manager) Uncertified() map[string]string {
	out := map[string]string{}
	config, _ := m.opts.Config()
	for _, host := range m.Due(config.ACMEDirectory) {
		if r, _ := m.certificates.Get(host); r.Value.Problem != "" {
			out[host] = r.Value.Problem
		}
	}
	return out
}

// public reports whether a hostname can be a public DNS name.
func public(host string) bool {
	private := strings.HasSuffix(host, ".local") ||
		strings.HasSuffix(host, ".internal") ||
		strings.HasSuffix(host, ".home.arpa")
	return strings.Contains(host, ".") && !private
}

// shown reports whether a node serves the cluster-managed certificate for a host.
func (m *Manager) shown(host string) bool {
	for _, r := range m.opts.Plans.All() {
		for _, w := range r.Value.Network.Hosts() {
			if w.Host == host {
				return w.Secret == ""
			}
		}
	}
	return false
}

// request orders one certificate and stores either the certificate or the error.
func (m *Manager) request(ctx context.Context, term store.Term, host, directory string, dns acme.DNS) error {
	ctx, cancel := context.WithTimeout(ctx, orderTime)
	defer cancel()
	account, err := m.opts.Account()
	if err != nil {
		return err
	}
	text, err := acme.Certificate(ctx, host, acme.Options{
		Directory: directory, Account: account, Client: m.opts.ACMEClient, DNS: dns,
		Publish: func(ctx context.Context, c workload.Challenge) error { return m.publish(ctx, term, host, c) },
	})
	next := workload.Certificate{}
	if err == nil {
		next, err = workload.NewCertificate(text)
	}
	if err != nil {
		m.opts.LogEvent(workload.Event{
			Kind: "Certificate", Severity: workload.SeverityWarning, Message: host + ": " + err.Error(),
		})
	}
	uncanceled := context.WithoutCancel(ctx)
	saved := m.changeCertificate(uncanceled, term, host, func(c workload.Certificate) workload.Certificate {
		if err != nil {
			c.Challenge = nil
			c.Problem = err.Error()
			return c
		}
		next.Trusted = true
		next.Directory = directory
		return next
	})
	if err == nil && saved == nil {
		m.renewed(host, next)
	}
	return errors.Join(err, saved)
}

// publish distributes a challenge and waits up to appliedTime for all Ready nodes to serve it.
func (m *Manager) publish(ctx context.Context, term store.Term, host string, c workload.Challenge) error {
	if err := m.changeCertificate(ctx, term, host, func(have workload.Certificate) workload.Certificate {
		have.Challenge = &c
		return have
	}); err != nil {
		return err
	}
	// On timeout, continue: validation may not reach a slow node.
	for began := time.Now(); !m.answered(host, c) && time.Since(began) < appliedTime; {
		if !wake.Sleep(ctx, appliedAgain) {
			return ctx.Err()
		}
	}
	return nil
}

// answered reports whether every Ready node has applied a plan with the challenge.
func (m *Manager) answered(host string, c workload.Challenge) bool {
	some := false
	for _, n := range m.opts.Nodes.Values() {
		if n.Status != topology.StatusReady {
			continue
		}
		plan, _ := m.opts.Plans.Get(n.ID)
		serves := func(w workload.Web) bool { return w.Host == host && w.Challenge != nil && *w.Challenge == c }
		if !slices.ContainsFunc(plan.Value.Network.Hosts(), serves) || m.opts.Applied(n.ID) < plan.Revision {
			return false
		}
		some = true
	}
	return some
}

func (m *Manager) changeCertificate(
	ctx context.Context,
	term store.Term,
	host string,
	change func(workload.Certificate) workload.Certificate,
) error {
	_, _, err := mirror.Put(ctx, m.certificates, host, change, []store.Op{term.Fence()})
	return err
}
