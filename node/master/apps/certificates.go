package apps

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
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
)

// certificatesEvery is the maximum time between expiry checks. Setting the clock can move it by years.
const certificatesEvery = time.Hour

// certify sets the current versions of each website's certificate and passwords, and issues certificates that are
// missing or expiring. It returns the delay until the next check, or 0 for none.
func (o *leaderTerm) certify(ctx context.Context, n *workload.ClusterNetwork) (time.Duration, error) {
	m, used := o.m, map[string]*workload.Web{}
	if n == nil {
		return 0, nil
	}
	var ops []store.Op
	for i, v := range n.Services {
		if v.Web == nil {
			continue
		}
		web := *v.Web
		n.Services[i].Web = &web
		web.Access.Version, _ = m.fileVersion(workload.KindSecret, web.Access.BasicAuth)
		if first := used[web.Host]; first != nil { // another path of the host
			web.Certificate, web.Trusted, web.Challenge = first.Certificate, first.Trusted, first.Challenge
			continue
		}
		used[web.Host] = &web
		if web.Secret != "" {
			secret, _ := m.secrets.Get(web.Secret)
			web.Certificate, web.Trusted = secret.Value.Version, true
			continue
		}
		have, known := m.certificates.Get(web.Host)
		c := have.Value
		web.Challenge = c.Challenge
		if now := m.opts.Now(); known && (!now.Before(c.From) && now.Before(c.RenewAt()) || c.Trusted && now.Before(c.Until)) {
			web.Certificate, web.Trusted = c.Version, c.Trusted
			continue
		}
		text, err := m.opts.SignHost(web.Host)
		if err != nil { // the host is still reachable without a certificate
			m.opts.Logger.Error("cannot issue host certificate", "error", err)
			web.Certificate = have.Value.Version
			continue
		}
		if c, err = workload.NewCertificate(text); err != nil {
			return 0, fmt.Errorf("create certificate for %s: %w", web.Host, err)
		}
		web.Certificate = c.Version
		ops = append(ops, m.certificates.OpPut(web.Host, have.Revision, c))
	}
	for _, r := range m.certificates.All() {
		if used[r.Key] == nil && !m.opts.Now().Before(r.Value.RenewAt()) { // kept until renewal is due, in case its app returns
			ops = append(ops, m.certificates.Collection.OpDelete(r.Key, r.Revision))
		}
	}
	for some := range slices.Chunk(ops, plansAtOnce) {
		if err := m.certificates.Commit(ctx, append([]store.Op{o.scheduleFence()}, some...)...); err != nil {
			return 0, fmt.Errorf("store host certificates: %w", err)
		}
	}
	if wake.Up(m.order); len(used) == 0 {
		return 0, nil
	}
	return certificatesEvery, nil
}

// websiteFile returns the requested file if it holds the certificate or the passwords of a website in plan.
func (m *Manager) websiteFile(plan workload.Plan, kind workload.FileKind, name string) (workload.File, bool) {
	for _, w := range plan.Network.Websites() {
		of, use := w.CertificateFile()
		passwords := kind == workload.KindSecret && w.Access.BasicAuth == name
		if !passwords && (of != kind || use.Name != name) {
			continue
		}
		if kind == workload.KindSecret {
			f, err := m.File(kind, name)
			return f, err == nil
		}
		c, ok := m.certificates.Get(name)
		return workload.File{Name: name, Version: c.Value.Version, Content: c.Value.PEM}, ok
	}
	return workload.File{}, false
}

const (
	// orderTime limits one order, including the wait for the nodes or name servers to serve its challenge.
	orderTime = 2 * time.Minute
	// maxOrderPause is the longest pause after a failed order. Let's Encrypt suspends a name that
	// keeps failing more often than once a day.
	maxOrderPause = 24 * time.Hour
	// orderSlack shortens a pause so that it ends before the periodic check at which the retry is due.
	orderSlack = 5 * time.Minute
	// earlyOrders limits the orders that restarts cause within one pause, because a rule may restart a service every minute.
	earlyOrders = 3
	// appliedTime is how long to wait for the nodes to serve a challenge. appliedAgain is the polling interval.
	appliedTime  = 10 * time.Second
	appliedAgain = 200 * time.Millisecond
)

// orderCertificates orders missing and expiring ACME certificates one at a time, until ctx is done.
func (o *leaderTerm) orderCertificates(ctx context.Context) error {
	failed := failedOrders{}
	for loop.Wait(ctx, o.m.order, 0) {
		config, _ := o.m.opts.Config()
		secret, _ := o.m.secrets.Get(config.ACMEDNS.Secret)
		settings := fmt.Sprint(config.ACMEDirectory, config.ACMEDNS, secret.Value.Version)
		for _, host := range failed.due(o.m.hostsToOrder(config.ACMEDirectory), settings, o.m.restartsOf, time.Now()) {
			restarts := o.m.restartsOf(host)
			err := o.order(ctx, host, config.ACMEDirectory, o.m.acmeDNS(config.ACMEDNS, secret.Value.Content))
			if ctx.Err() != nil {
				return nil
			}
			if err == nil {
				delete(failed, host)
				continue
			}
			pause := failed.add(host, settings, restarts, time.Now())
			o.m.opts.Logger.Warn("ACME certificate order failed", "host", host, "again_in", pause, "error", err)
		}
	}
	return nil
}

// failedOrders holds the backoff state of each host whose last order failed.
type failedOrders map[string]failedOrder

type failedOrder struct {
	settings string
	at       time.Time
	pause    time.Duration
	// restarts is the result of restartsOf before the last order, and early counts the orders during this pause.
	restarts, early int
}

func (o failedOrder) pauses(now time.Time) bool { return now.Sub(o.at) < o.pause-orderSlack }

// add records a failure and returns the pause until the next attempt.
func (f failedOrders) add(host, settings string, restarts int, now time.Time) time.Duration {
	o := f[host]
	if o.early++; !o.pauses(now) {
		o = failedOrder{settings: settings, at: now, pause: min(max(2*o.pause, certificatesEvery), maxOrderPause)}
	}
	o.restarts = restarts
	f[host] = o
	return o.pause - now.Sub(o.at)
}

// due returns the hosts that are not backing off, or whose service was restarted since the failure. It drops the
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

// restartsOf returns a number that changes when a service of the host is restarted.
func (m *Manager) restartsOf(host string) (n int) {
	for _, app := range m.Standing() {
		record, _ := m.apps.Get(app.Name)
		for _, s := range app.Services {
			if s.Web != nil && s.Web.Host == host {
				n += record.Value.Turns[s.Name]
			}
		}
	}
	return n
}

// hostsToOrder returns the hosts whose certificate is not from this directory or is due for renewal.
func (m *Manager) hostsToOrder(directory string) []string {
	if directory == "" {
		return nil
	}
	var out []string
	for _, r := range m.certificates.All() {
		if public(r.Key) && m.shown(r.Key) && (r.Value.Directory != directory || !m.opts.Now().Before(r.Value.RenewAt())) {
			out = append(out, r.Key)
		}
	}
	return out
}

// Uncertified returns the hosts whose ACME order failed, with the reason for each.
func (m *Manager) Uncertified() map[string]string {
	out := map[string]string{}
	config, _ := m.opts.Config()
	for _, host := range m.hostsToOrder(config.ACMEDirectory) {
		if r, _ := m.certificates.Get(host); r.Value.Problem != "" {
			out[host] = r.Value.Problem
		}
	}
	return out
}

// public reports whether a hostname can be a public DNS name.
func public(host string) bool {
	return strings.Contains(host, ".") && !strings.HasSuffix(host, ".local") && !strings.HasSuffix(host, ".internal") && !strings.HasSuffix(host, ".home.arpa")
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

// order requests one certificate and stores either the certificate or the error.
func (o *leaderTerm) order(ctx context.Context, host, directory string, dns acme.DNS) error {
	m := o.m
	ctx, cancel := context.WithTimeout(ctx, orderTime)
	defer cancel()
	account, err := m.opts.Account()
	if err != nil {
		return err
	}
	text, err := acme.Certificate(ctx, host, acme.Options{
		Directory: directory, Account: account, Client: m.opts.ACMEClient, DNS: dns,
		Publish: func(ctx context.Context, c workload.Challenge) error { return o.publish(ctx, host, c) },
	})
	next := workload.Certificate{}
	if err == nil {
		next, err = workload.NewCertificate(text)
	}
	if err != nil {
		m.opts.LogEvent(workload.Event{Kind: "Certificate", Message: host + ": " + err.Error()})
	}
	saved := o.changeCertificate(context.WithoutCancel(ctx), host, func(c workload.Certificate) workload.Certificate {
		if err != nil {
			c.Challenge, c.Problem = nil, err.Error()
			return c
		}
		next.Trusted, next.Directory = true, directory
		return next
	})
	return errors.Join(err, saved)
}

// publish distributes a challenge and waits up to appliedTime for all Ready nodes to serve it.
func (o *leaderTerm) publish(ctx context.Context, host string, c workload.Challenge) error {
	if err := o.changeCertificate(ctx, host, func(have workload.Certificate) workload.Certificate {
		have.Challenge = &c
		return have
	}); err != nil {
		return err
	}
	for began := time.Now(); !o.m.answered(host, c) && time.Since(began) < appliedTime; { // on timeout, continue: validation may not reach a slow node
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
		if !slices.ContainsFunc(plan.Value.Network.Hosts(), serves) || m.opts.Sessions.Applied(n.ID) < plan.Revision {
			return false
		}
		some = true
	}
	return some
}

func (o *leaderTerm) changeCertificate(ctx context.Context, host string, change func(workload.Certificate) workload.Certificate) error {
	_, _, err := mirror.Put(ctx, o.m.certificates, host, change, []store.Op{o.term.Fence()})
	return err
}

// Expiries returns the expiry time of each certificate supplied in a secret, by host.
func (m *Manager) Expiries() map[string]time.Time {
	out := map[string]time.Time{}
	for _, r := range m.apps.All() {
		app, _ := m.revisions.Get(revisionKey(r.Key, r.Value.Revision))
		for _, s := range app.Value.Services {
			if s.Web == nil || s.Web.Secret == "" {
				continue
			}
			secret, _ := m.filesOf(workload.KindSecret).Get(s.Web.Secret)
			if block, _ := pem.Decode(secret.Value.Content[max(0, bytes.Index(secret.Value.Content, []byte("-----BEGIN CERTIFICATE"))):]); block != nil {
				if c, err := x509.ParseCertificate(block.Bytes); err == nil {
					out[s.Web.Host] = c.NotAfter
				}
			}
		}
	}
	return out
}
