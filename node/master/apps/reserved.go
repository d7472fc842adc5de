package apps

import (
	"context"
	"fmt"
	"slices"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/placement"
	"piccolo.io/piccolo/topology"
)

// reservedFormat is the first format whose masters keep File.Reserved.
const reservedFormat = 6

// reserveSecrets sets File.Reserved for the secrets that Piccolo itself uses. Such a token stays valid when its use
// ends, and an operator could then read it by deploying a container that prints it.
func (o *leaderTerm) reserveSecrets(ctx context.Context, config topology.Config, targets []placement.Target) error {
	m := o.m
	for _, r := range m.secrets.All() {
		if r.Value.Reserved || !m.usesItself(r.Key, config, targets) {
			continue
		}
		if topology.Understood(m.opts.Nodes.Masters(), reservedFormat, "") != nil {
			return nil // the upgrade of the last master causes another schedule
		}
		r.Value.Reserved = true
		if err := m.secrets.Commit(ctx, o.scheduleFence(), m.secrets.OpPut(r.Key, r.Revision, r.Value)); err != nil {
			return fmt.Errorf("reserve secret %s for administrators: %w", r.Key, err)
		}
	}
	return nil
}

// usesItself reports whether a secret is for a Git repository, a log target, a DNS provider or an alert channel.
func (m *Manager) usesItself(secret string, config topology.Config, targets []placement.Target) bool {
	sendsLogs := func(s workload.Service) bool { return s.Logs.Remote() && s.Logs.Uses(secret) }
	for _, t := range targets {
		follows := t.Record.Source != nil && t.Record.Source.Secret == secret
		if follows || slices.ContainsFunc(t.Wanted.Services, sendsLogs) {
			return true
		}
	}
	alerts := m.opts.AlertsUse != nil && m.opts.AlertsUse(secret)
	return alerts || config.Logs.Uses(secret) || config.ACMEDNS.Secret == secret
}
