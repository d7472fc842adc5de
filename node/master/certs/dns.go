package certs

import (
	"context"

	"piccolo.io/piccolo/node/master/acme"
	"piccolo.io/piccolo/topology"
)

func (m *Manager) acmeDNS(config topology.ACMEDNS, secret []byte) acme.DNS {
	return acme.DNS{Config: config, Secret: secret, Client: m.opts.ACMEClient, NameServer: m.opts.NameServer}
}

// CheckDNS rejects a change of acme_dns that the DNS provider refuses.
func (m *Manager) CheckDNS(ctx context.Context, next topology.Config) error {
	d := next.ACMEDNS
	if now, _ := m.opts.Config(); d == now.ACMEDNS || d == (topology.ACMEDNS{}) {
		return nil
	}
	if next.ACMEDirectory == "" {
		return topology.Invalidf("acme_dns requires acme_directory")
	}
	if err := m.opts.Fresh(ctx); err != nil {
		return err
	}
	secret, ok := m.opts.Secrets.Get(d.Secret)
	if !ok {
		return topology.Invalidf("acme_dns: secret %q not found: create it with `piccolo secret create`",
			topology.Shorten(d.Secret))
	}
	return m.CheckDNSSecret(ctx, d, secret.Value.Content)
}

// CheckDNSSecret rejects a secret that the DNS provider refuses.
func (m *Manager) CheckDNSSecret(ctx context.Context, d topology.ACMEDNS, content []byte) error {
	if err := m.acmeDNS(d, content).Check(ctx); err != nil {
		// The error is not wrapped, so that the provider's timeout is not reported as the cluster's.
		return topology.Invalidf("acme_dns does not work with secret %s: %v", d.Secret, err)
	}
	return nil
}
