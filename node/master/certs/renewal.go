package certs

import (
	"context"
	"errors"
	"hash/crc32"
	"time"

	"piccolo.io/piccolo/node/master/acme"
	"piccolo.io/piccolo/node/workload"
)

const (
	// adviceEvery is the time between two questions about a certificate, unless the ACME server asks for another.
	// maxAdvicePause limits what it may ask for.
	adviceEvery    = 6 * time.Hour
	maxAdvicePause = 12 * time.Hour
	adviceTimeout  = 20 * time.Second
)

// advice is what the ACME server has said about the renewal of one certificate. It is only in memory, so a new leader
// asks again.
type advice struct {
	version string
	// renewAt is zero if the server has suggested no time.
	renewAt time.Time
	asked   time.Time
	pause   time.Duration
}

// renewAt returns when a host's ACME certificate is due for renewal.
func (m *Manager) renewAt(host string, c workload.Certificate) time.Time {
	if a := m.adviceOn(host); a.version == c.Version && !a.renewAt.IsZero() {
		return a.renewAt
	}
	return c.RenewAt()
}

func (m *Manager) adviceOn(host string) advice {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.advice[host]
}

// renewed postpones the first question about a new certificate. Otherwise a server that always advises a renewal would
// get orders without a pause.
func (m *Manager) renewed(host string, c workload.Certificate) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advice[host] = advice{version: c.Version, asked: m.opts.Now(), pause: adviceEvery}
}

// refreshAdvice asks the ACME server about the certificates whose advice is missing or old, and forgets that of others.
func (m *Manager) refreshAdvice(ctx context.Context, directory string) {
	next := map[string]advice{}
	for _, r := range m.certificates.All() {
		c := r.Value
		now := m.opts.Now()
		if directory == "" || c.Directory != directory || !now.Before(c.Until) || !m.shown(r.Key) {
			continue
		}
		a := m.adviceOn(r.Key)
		if a.version != c.Version {
			a = advice{version: c.Version}
		}
		if a.asked.IsZero() || now.Sub(a.asked).Abs() >= a.pause-orderSlack {
			a = m.ask(ctx, r.Key, c, a)
		}
		next[r.Key] = a
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advice = next
}

// ask returns a with the server's answer. After a failure, the earlier answer stays valid.
func (m *Manager) ask(ctx context.Context, host string, c workload.Certificate, a advice) advice {
	ctx, cancel := context.WithTimeout(ctx, adviceTimeout)
	defer cancel()
	window, err := acme.RenewalWindow(ctx, m.opts.ACMEClient, c.Directory, c.PEM)
	a.asked = m.opts.Now()
	a.pause = adviceEvery
	if err != nil {
		if !errors.Is(err, acme.ErrNoRenewalInfo) {
			m.opts.Logger.Warn("cannot ask the ACME server when to renew", "host", host, "error", err)
		}
		return a
	}
	if window.RetryAfter > 0 {
		a.pause = min(max(window.RetryAfter, certificatesEvery), maxAdvicePause)
	}
	a.renewAt = timeIn(window, c)
	return a
}

// timeIn picks a time in a renewal window. It differs between certificates, which spreads the server's load, but is
// the same for every question and leader. It leaves at least a sixth of the validity for retries.
func timeIn(window acme.Window, c workload.Certificate) time.Time {
	share := float64(crc32.ChecksumIEEE([]byte(c.Version))) / (1 << 32)
	at := window.Start.Add(time.Duration(share * float64(window.End.Sub(window.Start))))
	if latest := c.Until.Add(-c.Until.Sub(c.From) / 6); at.After(latest) {
		return latest
	}
	return at
}
